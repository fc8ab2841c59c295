package discovery

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// DefaultPort is the port used when an address does not specify one.
const DefaultPort = "6701"

// Parse normalizes addr to host:port, so that it can be dialed and compared. Host names are lowercased, and
// IP addresses take their shortest form. addr is a host name, an IPv4 address or an IPv6 address, with an
// optional port. An IPv6 address needs brackets only if a port follows.
func Parse(addr string) (string, error) {
	host, port, err := split(addr)
	if err != nil {
		return "", fmt.Errorf("address %q: %w", addr, err)
	}
	if isIP(host) {
		return net.JoinHostPort(netip.MustParseAddr(host).Unmap().String(), port), nil
	}
	host = strings.ToLower(host)
	if !isHostName(host) {
		return "", fmt.Errorf("address %q: %q is neither an IP address nor a host name", addr, host)
	}
	return net.JoinHostPort(host, port), nil
}

// ParseDialed is like Parse, but for an address that other nodes dial. It rejects an address that cannot
// identify a single node.
func ParseDialed(addr string) (string, error) {
	parsed, err := Parse(addr)
	if err != nil {
		return "", err
	}
	if _, port, _ := net.SplitHostPort(parsed); port == "0" {
		return "", fmt.Errorf("address %q: other instances cannot dial port 0", addr)
	}
	if err := checkHost(addr, parsed); err != nil {
		return "", err
	}
	return parsed, nil
}

// checkHost returns an error if the host is an unspecified, multicast or broadcast address.
func checkHost(addr, parsed string) error {
	host, _, _ := net.SplitHostPort(parsed)
	ip, _ := netip.ParseAddr(host)
	ip = ip.WithZone("")
	if ip.IsUnspecified() || ip.IsMulticast() || ip == netip.AddrFrom4([4]byte{255, 255, 255, 255}) {
		return fmt.Errorf("address %q: other instances cannot dial %s; use the address of one instance", addr, host)
	}
	return nil
}

// split splits addr into host and port. The host may be empty, as for a listener on all interfaces; Parse
// rejects such an address.
func split(addr string) (host, port string, err error) {
	bare := addr
	if inner, ok := strings.CutPrefix(addr, "["); ok {
		inner, ok = strings.CutSuffix(inner, "]")
		if ok {
			bare = inner
		}
	}
	if isIP(bare) {
		return bare, DefaultPort, nil
	}
	if strings.Contains(addr, "/") {
		return "", "", errors.New("it looks like a URL; use host or host:port")
	}
	if _, err := strconv.ParseUint(addr, 10, 16); err == nil { // a larger number can be the ID of a container
		return "", "", errors.New("it looks like a port; use host:port")
	}
	if !strings.Contains(addr, ":") {
		return addr, DefaultPort, nil
	}
	host, port, err = net.SplitHostPort(addr)
	if err != nil {
		return "", "", errors.New("want host or host:port")
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || strconv.FormatUint(n, 10) != port {
		return "", "", fmt.Errorf("%q is not a port", port)
	}
	return host, port, nil
}

// isIP reports whether host is an IP address. Package netip accepts any text as a zone, even the brackets
// of another address, so isIP checks for those.
func isIP(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil && !strings.ContainsAny(host, "[]/ ")
}

// isHostName reports whether host is a valid host name under RFC 1123. It also accepts underscores, which
// container networks use. It rejects malformed IP addresses such as 10.0.0.256.
func isHostName(host string) bool {
	host = strings.TrimSuffix(host, ".")
	if host == "" || len(host) > 253 {
		return false
	}
	if dot := strings.LastIndexByte(host, '.'); dot >= 0 && strings.Trim(host[dot+1:], "0123456789") == "" {
		return false
	}
	for label := range strings.SplitSeq(host, ".") {
		if label == "" || len(label) > 63 || label[0] == '-' {
			return false
		}
		for _, r := range label {
			isLetter := r >= 'a' && r <= 'z'
			isDigit := r >= '0' && r <= '9'
			isPunctuation := r == '-' || r == '_'
			if !isLetter && !isDigit && !isPunctuation {
				return false
			}
		}
	}
	return true
}

// parseSeed parses a dialable address, dns:host:port, or srv:name.
func parseSeed(seed string) (string, error) {
	if name, ok := strings.CutPrefix(seed, srvPrefix); ok {
		name = strings.ToLower(name)
		if !isHostName(name) {
			return "", fmt.Errorf("member %q: %q is not a service name such as _imdgo._tcp.example.com",
				seed, name)
		}
		return srvPrefix + name, nil
	}
	if addr, ok := strings.CutPrefix(seed, dnsPrefix); ok {
		parsed, err := ParseDialed(addr)
		return dnsPrefix + parsed, err
	}
	return ParseDialed(seed)
}

// ParseList parses a list of seeds, each a dialable address, dns:host:port, or srv:name. It ignores
// surrounding spaces and empty elements. The result is sorted and free of duplicates, so that two lists can
// be compared.
func ParseList(addrs []string) ([]string, error) {
	list := make([]string, 0, len(addrs))
	for i, addr := range addrs {
		addr = strings.TrimSpace(addr)
		if addr == "" {
			continue
		}
		parsed, err := parseSeed(addr)
		if err != nil {
			return nil, fmt.Errorf("member %d of %q: %w", i+1, addrs, err)
		}
		list = append(list, strings.Clone(parsed))
	}
	slices.Sort(list)
	return slices.Compact(list), nil
}
