//go:build !linux

package testnet

import (
	"errors"
	"net/netip"
)

// OpenDevice fails, because only Linux has network namespaces.
func OpenDevice(netip.Addr) (int, error) { return -1, errors.ErrUnsupported }
