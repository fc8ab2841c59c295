//go:build !linux

package testnet

import (
	"errors"
	"net/netip"
	"os"
)

func openDevice(netip.Addr) (*os.File, error) { return nil, errors.ErrUnsupported }
