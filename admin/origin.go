package admin

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// protection refuses changes that a page of another site has caused.
var protection = http.NewCrossOriginProtection()

// checkOrigin refuses requests that a page of another site has caused.
func (h *handler) checkOrigin(r *request) error {
	// A page cannot read the response, but it can tell the status of an entry from that of a
	// missing one.
	site := r.Header.Get("Sec-Fetch-Site")
	// Without TLS, a browser only names the origin, and a proxy may have replaced the host.
	_, origin, _ := strings.Cut(r.Header.Get("Origin"), "://")
	isProxied := site == "" && h.isListed(origin)
	if site == "cross-site" || r.changes && !isProxied && protection.Check(r.Request) != nil {
		return problem{
			Status: http.StatusForbidden,
			Detail: "a page of another site must not use the management API: if a proxy serves the console, let it " +
				"pass on the header Host, or name the proxy in WithHosts",
		}
	}
	if h.tokens == nil && !hasCertificate(r.Request) && isLocal(r.Request) && !h.isOwnHost(r.Host) &&
		!h.isListed(r.Host) {
		return problem{
			Status: http.StatusForbidden,
			Detail: fmt.Sprintf("without tokens, this server only answers for localhost, not for %.80q: if a proxy "+
				"serves that name, pass WithHosts", r.Host),
		}
	}
	return nil
}

// isLocal reports whether a request has come in at an address that only this machine reaches. The
// browser of a person on this machine reaches the address as well, under any name that leads there.
func isLocal(r *http.Request) bool {
	if addr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		return isLoopback(addr)
	}
	// In a test without a server, the address is not known.
	return r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != ""
}

// isOwnHost reports whether the host of a request is no name of another site. A site can choose
// where its name leads, but an IP address leads to itself.
func (h *handler) isOwnHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if _, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		return true
	}
	return strings.EqualFold(host, "localhost") || h.isListed(host)
}

func (h *handler) isListed(host string) bool {
	return host != "" && slices.ContainsFunc(h.hosts, func(own string) bool { return strings.EqualFold(own, host) })
}

func isLoopback(a net.Addr) bool {
	addr, err := netip.ParseAddrPort(a.String())
	return err == nil && addr.Addr().Unmap().IsLoopback()
}
