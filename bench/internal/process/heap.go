package process

import "sync"

// ServiceHeapBytes is the live heap of the service for which a measured process stands.
const ServiceHeapBytes = 64 << 20

// serviceHeap holds no pointers, so the collector need not scan it. That is the best case for a cache whose calls are
// cheap apart from their garbage.
var serviceHeap = sync.OnceValue(func() []byte { return make([]byte, ServiceHeapBytes) })

// HoldServiceHeap keeps [ServiceHeapBytes] alive until the process exits. Further calls add nothing.
//
// The collector runs whenever the heap has doubled. In a process that holds only a small cache, it would run after
// every few megabytes of garbage, and take most of a local cache's time. No service has so small a heap.
func HoldServiceHeap() { serviceHeap() }
