package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/manage/openapi"
)

const (
	clearScreen = "\x1b[H\x1b[2J"
	hideCursor  = "\x1b[?25l"
	showCursor  = "\x1b[?25h"
	// topWindow is the time range of the sparklines.
	topWindow = time.Minute
	// topMaps is the maximum number of maps in a frame.
	topMaps = 15
)

// top redraws the cluster's state once a second, until it is interrupted or has drawn -n frames.
func (c *cli) top([]string) error {
	out := c.stdout.out // bypasses escaping, for our own control sequences only
	if c.stdout.isTerminal {
		fmt.Fprint(out, hideCursor)
		defer fmt.Fprint(out, showCursor)
	}
	for n := 1; ; n++ {
		p, err := c.fetchFrame()
		mayRetry := n > 1 && n != c.frames && c.ctx.Err() == nil
		if err != nil && !mayRetry {
			return err
		}
		if c.stdout.isTerminal {
			fmt.Fprint(out, clearScreen)
		}
		if err != nil {
			c.stderr.printf("%v\nRetrying.\n", err)
		} else if err := c.show(p, p.draw); err != nil || n == c.frames {
			return err
		}
		select {
		case <-c.ctx.Done():
			return c.ctx.Err()
		case <-time.After(time.Second):
		}
	}
}

// A frame is one screen of top.
type frame struct {
	Status openapi.Status `json:"status"`
	memberList
	mapList
	Series []openapi.Series `json:"series"`
}

func (c *cli) fetchFrame() (p frame, err error) {
	p.Status, p.memberList, err = c.fetchCluster()
	if err == nil {
		p.mapList, err = c.largestMaps()
	}
	if err == nil {
		now := p.Status.Time
		path := fmt.Sprintf("/v1/series?from=%d&to=%d&step=1&scope=", now.Add(-topWindow).Unix(), now.Unix())
		err = c.fetch(path, "series", &p)
	}
	p.Maps = p.Maps[:min(len(p.Maps), topMaps)]
	return p, err
}

func (p frame) draw(to printer) {
	now := p.Status.Time.Unix()
	printSummary(to, &p.Status, p.memberList)
	to.printf("\nLast %v\n", topWindow)
	for _, line := range []struct {
		name, label, unit string
	}{{"hits", "hits", "/s"}, {"misses", "misses", "/s"}, {"writes", "writes", "/s"},
		{"write_p99_seconds", "write latency", " s (p99)"}, {"evictions", "evictions", "/s"}} {
		for _, series := range p.Series {
			if series.Name == line.name && len(series.Mean) > 0 {
				last := series.Mean[len(series.Mean)-1]
				to.printf("  %-16s %s %.4g%s\n", line.label, sparkline(series.Timestamps, series.Mean, now),
					last, line.unit)
			}
		}
	}
	to.printf("\n")
	printMembers(to, p.Members)
	to.printf("\n")
	printMaps(to, p.Maps)
}

// sparkline draws one column per second.
func sparkline(timestamps []int64, values []float64, now int64) string {
	highest := 0.0
	for _, v := range values {
		highest = max(highest, v)
	}
	columns := []rune(strings.Repeat(" ", int(topWindow/time.Second)))
	for i, v := range values {
		column := len(columns) - 1 - int(now-timestamps[i])
		if column < 0 || column >= len(columns) {
			continue
		}
		height := 0
		if highest > 0 {
			height = int(v / highest * 7)
		}
		columns[column] = []rune("▁▂▃▄▅▆▇█")[height]
	}
	return string(columns)
}
