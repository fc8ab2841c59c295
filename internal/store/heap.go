package store

import "container/heap"

// A Heap is a priority queue whose elements store their own index, so that they can be updated and removed.
type Heap[T HeapItem[T]] []T

// A HeapItem is an element of a [Heap].
type HeapItem[T any] interface {
	// Before reports whether the element sorts before another.
	Before(T) bool
	// HeapIndex returns the address of the element's 1-based index, which is 0 if it is not in the queue.
	HeapIndex() *int32
}

// Update adds e, or restores the heap order after its priority has changed.
func (q *Heap[T]) Update(e T) {
	if at := *e.HeapIndex(); at > 0 {
		heap.Fix(q, int(at-1))
	} else {
		heap.Push(q, e)
	}
}

// Remove removes an element if it is in the queue.
func (q *Heap[T]) Remove(e T) {
	if at := *e.HeapIndex(); at > 0 {
		heap.Remove(q, int(at-1))
	}
}

// Len implements heap.Interface.
func (q Heap[T]) Len() int { return len(q) }

// Less implements heap.Interface.
func (q Heap[T]) Less(i, j int) bool { return q[i].Before(q[j]) }

// Swap implements heap.Interface.
func (q Heap[T]) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	*q[i].HeapIndex() = int32(i + 1)
	*q[j].HeapIndex() = int32(j + 1)
}

// Push implements heap.Interface.
func (q *Heap[T]) Push(e any) {
	*q = append(*q, e.(T))
	*e.(T).HeapIndex() = int32(len(*q))
}

// Pop implements heap.Interface.
func (q *Heap[T]) Pop() any {
	var none T
	last := len(*q) - 1
	e := (*q)[last]
	(*q)[last] = none
	*e.HeapIndex() = 0
	*q = (*q)[:last]
	return e
}
