package quorum

import (
	"strings"
	"testing"
)

func TestListing(t *testing.T) {
	for _, tt := range []struct {
		name    string
		listing string // address=responder
		agreed  string
		quorum  int
		want    bool
	}{
		{"static seeds", "", "a", 0, true},
		{"majority", "10.0.0.1=a 10.0.0.2=b 10.0.0.3=", "a b", 2, true},
		{"half", "10.0.0.1=a 10.0.0.2=b 10.0.0.3= 10.0.0.4=", "a b", 3, false},
		{"responding is not agreeing", "a=a b=b c=c", "a", 2, false},
		{"unlisted node", "a=a b= c=", "a x", 2, false},
		{"dual stack", "10.0.0.1=a 10.0.0.2=b 10.0.0.3= [::1]=a [::2]=b [::3]=", "a b", 2, true},
		{"dual stack counts a node once", "10.0.0.1=a 10.0.0.2= 10.0.0.3= [::1]=a [::2]= [::3]=", "a", 2, false},
		{"each node listens on one family", "10.0.0.1=a 10.0.0.2= [::1]= [::2]=b", "a b", 2, true},
		{"majority of the smaller family", "10.0.0.1=a 10.0.0.2= 10.0.0.3= [::1]=a", "a", 2, false},
		{"addresses and names", "10.0.0.1=a 10.0.0.2=b 10.0.0.3= a=a b=b c=", "a b", 2, true},
		{"two interfaces", "10.0.0.1=a 10.0.1.1=a 10.0.0.2=b 10.0.1.2=b", "a b", 2, true},
		{"two interfaces count once", "10.0.0.1=a 10.0.1.1=a 10.0.0.2=", "a", 2, false},
	} {
		l := Listing{}
		for entry := range strings.FieldsSeq(tt.listing) {
			host, name, _ := strings.Cut(entry, "=")
			l[host+":6701"] = name
		}
		n := l.Quorum()
		got := l.Count(strings.Fields(tt.agreed)) >= n
		if n != tt.quorum || got != tt.want {
			t.Errorf("%s: Quorum() = %d, reached by %s: %t, want %d, %t",
				tt.name, n, tt.agreed, got, tt.quorum, tt.want)
		}
	}
}
