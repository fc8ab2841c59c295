package console

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// TestPictures retakes the README's pictures, after "imdgo demo -console" has run for the time in $IMDGO_PICTURES. It
// needs an idle machine, and the fonts Inter and JetBrains Mono.
//
//	IMDGO_PICTURES=7m30s go -C test/system test -count=1 -run TestPictures ./console
func TestPictures(t *testing.T) {
	const root = "../../.."
	if os.Getenv("IMDGO_PICTURES") == "" {
		t.Skip("IMDGO_PICTURES is not set")
	}
	duration, err := time.ParseDuration(os.Getenv("IMDGO_PICTURES"))
	check(t, err)
	program := filepath.Join(t.TempDir(), "imdgo")
	if out, err := exec.Command("go", "-C", root, "build", "-o", program, "./cmd/imdgo").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var out subprocess.Output
	demo := exec.Command(program, "demo", "-console")
	demo.Stdout = &out
	demo.Stderr = &out
	subprocess.KillOnParentExit(demo)
	check(t, demo.Start())
	t.Cleanup(func() {
		check(t, demo.Process.Signal(os.Interrupt))
		check(t, demo.Wait())
	})
	time.Sleep(duration) // until the plots are full, and the cold start has left them
	url := regexp.MustCompile(`Open (\S+)`).FindStringSubmatch(out.String())
	if url == nil {
		t.Fatalf("no address in the output:\n%s", &out)
	}

	p := browse(t, url[1], 1440, 1060)
	p.open("#overview?range=5m")
	for theme, file := range map[string]string{"Light": "console.png", "Dark": "console-dark.png"} {
		p.click(theme)
		p.waitForText("safe to stop any one member")
		p.waitFor("document.getAnimations().length === 0")
		png, err := chromedp.Run(p.ctx, chromedp.CaptureScreenshot())
		check(t, err)
		check(t, os.WriteFile(filepath.Join(root, "docs", file), png, 0o600))
	}
	p.screenshot("demo")
}
