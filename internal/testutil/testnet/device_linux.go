package testnet

import (
	"errors"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

// openDevice moves the calling thread to a new network namespace, and returns the device through
// which all of its packets pass.
func openDevice(addr netip.Addr) (*os.File, error) {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return nil, err
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(socket)
	set := func(fd int, name string, request uint, value func(*unix.Ifreq) error) error {
		r, err := unix.NewIfreq(name)
		if err == nil {
			err = errors.Join(value(r), unix.IoctlIfreq(fd, request, r))
		}
		return err
	}
	flags := func(f uint16) func(*unix.Ifreq) error {
		return func(r *unix.Ifreq) error {
			r.SetUint16(f)
			return nil
		}
	}
	ip4 := addr.As4()
	mask := []byte{255, 255, 255, 0}
	const name = "imdgo0"
	err = errors.Join(set(fd, name, unix.TUNSETIFF, flags(unix.IFF_TUN|unix.IFF_NO_PI)),
		set(socket, name, unix.SIOCSIFADDR, func(r *unix.Ifreq) error { return r.SetInet4Addr(ip4[:]) }),
		set(socket, name, unix.SIOCSIFNETMASK, func(r *unix.Ifreq) error { return r.SetInet4Addr(mask) }),
		set(socket, name, unix.SIOCSIFMTU, func(r *unix.Ifreq) error {
			r.SetUint32(mtu)
			return nil
		}),
		set(socket, name, unix.SIOCSIFFLAGS, flags(unix.IFF_UP|unix.IFF_RUNNING)),
		set(socket, "lo", unix.SIOCSIFFLAGS, flags(unix.IFF_UP|unix.IFF_RUNNING)))
	return os.NewFile(uintptr(fd), "tun"), err
}
