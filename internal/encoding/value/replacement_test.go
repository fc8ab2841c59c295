package value

import "testing"

// A value of another type is replaced once. After that, only a process that began later replaces
// it.
func TestOnlyALaterProcessReplacesAReplacement(t *testing.T) {
	type before struct{ N int }
	type after struct{ N string }
	older, err := NewCodec[before]()
	if err != nil {
		t.Fatal(err)
	}
	newer, err := NewCodec[after]()
	if err != nil {
		t.Fatal(err)
	}
	first, _ := older.Encode(before{7})
	second, _ := newer.Encode(after{"seven"})
	stored, ok := Replace(first, second, -5)
	if v, err := newer.Decode(stored); !ok || v.N != "seven" || err != nil {
		t.Fatalf("the replacement is %v, %v, %v", v, ok, err)
	}
	if _, err := older.Decode(stored); err == nil {
		t.Error("a codec of another type has decoded the replacement")
	}
	for began, want := range map[int64]bool{-6: false, -5: false, -4: true, 0: true} {
		if _, ok := Replace(stored, first, began); ok != want {
			t.Errorf("a process that began at %d may replace the value of one that began at -5: %v", began, ok)
		}
	}
}
