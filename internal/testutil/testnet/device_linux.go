package testnet

import (
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"
)

// OpenDevice moves the calling thread, which must be locked, to a new network namespace. It returns the non-blocking
// descriptor of the TUN device through which the packets to the rest of addr's /24 pass.
func OpenDevice(addr netip.Addr) (int, error) {
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return -1, err
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return -1, err
	}
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, err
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
	if err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}
