package delay

import (
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
)

const (
	// timerSlack is how late the kernel may wake the thread that forwards the packets. The default is 50 µs.
	timerSlack = time.Microsecond
	// maxWait is how long that thread waits without checking whether it must stop.
	maxWait = 20 * time.Millisecond

	// The offsets of the addresses in an IPv4 header, and its size.
	sourceOffset, destinationOffset, headerSize = 12, 16, 20
)

// Start starts cmd in a new namespace, which its children inherit. Each packet to or from [Remote] takes at least
// oneWay. The caller must call stop, which ends the forwarding, and returns the error that has ended it earlier.
func Start(cmd *exec.Cmd, oneWay time.Duration) (stop func() error, err error) {
	l := &link{oneWay: oneWay}
	started := make(chan error)
	ended := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread leaves the namespace by exiting with this goroutine
		err := l.open(cmd)
		started <- err
		if err == nil {
			err = l.forward()
			ended <- errors.Join(err, unix.Close(l.device))
		}
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return func() error {
		l.isStopped.Store(true)
		return <-ended
	}, nil
}

// A link returns each packet of a TUN device to the kernel, after a delay and with its addresses swapped.
type link struct {
	oneWay    time.Duration
	device    int
	queue     []packet // by due time
	isStopped atomic.Bool
}

type packet struct {
	due  time.Time
	data []byte
}

// open moves the calling thread to a new namespace, and starts cmd there.
func (l *link) open(cmd *exec.Cmd) (err error) {
	l.device, err = testnet.OpenDevice(Local)
	if err != nil {
		return fmt.Errorf("creating a network namespace: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return errors.Join(err, unix.Close(l.device))
	}
	return nil
}

func (l *link) forward() error {
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0, 0, 0); err != nil {
		return fmt.Errorf("setting the timer slack: %w", err)
	}
	buffer := make([]byte, 1<<16)
	for !l.isStopped.Load() {
		if err := l.receive(buffer); err != nil {
			return fmt.Errorf("receiving a packet: %w", err)
		}
		for len(l.queue) > 0 && time.Until(l.queue[0].due) <= 0 {
			if _, err := unix.Write(l.device, l.queue[0].data); err != nil {
				return fmt.Errorf("forwarding a packet: %w", err)
			}
			l.queue = l.queue[1:]
		}
	}
	return nil
}

// receive waits until a packet is due or arrives. It queues one that has arrived.
func (l *link) receive(buffer []byte) error {
	wait := maxWait
	if len(l.queue) > 0 {
		wait = max(time.Until(l.queue[0].due), 0)
	}
	timeout := unix.NsecToTimespec(int64(wait))
	poll := unix.PollFd{Fd: int32(l.device), Events: unix.POLLIN}
	// The call is raw, or the runtime would hand off the thread's processor for each packet. That takes CPU time from
	// the processes that are being measured.
	_, _, errno := unix.RawSyscall6(unix.SYS_PPOLL, uintptr(unsafe.Pointer(&poll)), 1,
		uintptr(unsafe.Pointer(&timeout)), 0, 0, 0)
	if errno != 0 && errno != unix.EINTR {
		return errno
	}
	if poll.Revents == 0 {
		return nil
	}
	n, err := unix.Read(l.device, buffer)
	if err != nil {
		return err
	}
	isIPv4 := n >= headerSize && buffer[0]>>4 == 4
	if !isIPv4 {
		return nil
	}
	// The checksums stay valid, because they are sums.
	data := slices.Clone(buffer[:n])
	copy(data[sourceOffset:], buffer[destinationOffset:headerSize])
	copy(data[destinationOffset:], buffer[sourceOffset:destinationOffset])
	l.queue = append(l.queue, packet{time.Now().Add(l.oneWay), data})
	return nil
}
