package imdgo

import "github.com/inelpandzic/imdgo/internal/raft/group"

// BudgetOf returns how a memory budget in bytes is divided, with a data directory or without.
func BudgetOf(total int64, durable bool) (group.Budget, error) {
	b, _, err := budgetSettings{bytes: total}.budget(durable)
	return b, err
}
