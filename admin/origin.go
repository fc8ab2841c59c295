package admin

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// crossOriginProtection rejects cross-site request forgery.
var crossOriginProtection = http.NewCrossOriginProtection()

// checkOrigin rejects cross-site requests and DNS rebinding.
func (h *handler) checkOrigin(r *request) error {
	// Cross-site reads are rejected too: a page cannot read the response, but it can infer from the status
	// whether a key exists.
	site := r.Header.Get("Sec-Fetch-Site")
	// Without TLS, a browser sends Origin but not Sec-Fetch-Site. crossOriginProtection then compares
	// Origin with Host, which a proxy may have rewritten, so skip that check for an origin listed in
	// WithHosts.
	_, origin, _ := strings.Cut(r.Header.Get("Origin"), "://")
	isProxied := site == "" && h.isAllowedHost(origin)
	isForgedWrite := r.isWrite && !isProxied && crossOriginProtection.Check(r.Request) != nil
	if site == "cross-site" || isForgedWrite {
		return problem{
			Status: http.StatusForbidden,
			Detail: "cross-site request rejected: if a proxy serves the console, make it " +
				"forward the Host header, or add the host to WithHosts",
		}
	}
	isUnauthenticated := h.tokens == nil && !hasCertificate(r.Request)
	isKnownHost := h.isTrustedHost(r.Host) || h.isAllowedHost(r.Host)
	if isUnauthenticated && arrivedOnLoopback(r.Request) && !isKnownHost {
		return problem{
			Status: http.StatusForbidden,
			Detail: fmt.Sprintf("host %.80q is not allowed without authentication: if a proxy "+
				"serves that name, pass WithHosts", r.Host),
		}
	}
	return nil
}

// arrivedOnLoopback reports whether the request arrived on a loopback address. Such a request may result
// from DNS rebinding: any site can resolve its own name to that address.
func arrivedOnLoopback(r *http.Request) bool {
	if addr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		return isLoopback(addr)
	}
	// Requests built by tests have no local address. Treat those with browser headers as local.
	return r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != ""
}

// isTrustedHost reports whether host is safe from DNS rebinding: an IP address, localhost, or a name listed
// in WithHosts.
func (h *handler) isTrustedHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if _, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		return true
	}
	return strings.EqualFold(host, "localhost") || h.isAllowedHost(host)
}

func (h *handler) isAllowedHost(host string) bool {
	return host != "" && slices.ContainsFunc(h.hosts, func(name string) bool { return strings.EqualFold(name, host) })
}

func isLoopback(a net.Addr) bool {
	addr, err := netip.ParseAddrPort(a.String())
	return err == nil && addr.Addr().Unmap().IsLoopback()
}
