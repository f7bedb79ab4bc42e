//go:build monitoring

package monitoring

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/typedfold/fold/internal/testkit"
)

// harness frames the page, since a window can't be as narrow as a phone, and inspects it before and after a live update.
// The image delays the load event, and with it the screenshot.
const harness = `<!doctype html><body style="margin:0"><script>
function inspect(doc) {
  const faults = () => [
    doc.querySelector("main img, main script") && "markup",
    doc.documentElement.scrollWidth > doc.documentElement.clientWidth && "overflow",
    getComputedStyle(doc.body).margin !== "0px" && "unstyled",
  ].filter(Boolean);
  const before = faults();
  new MutationObserver((_, observer) => {
    observer.disconnect();
    fetch("/result?faults=" + before.concat(faults()));
  }).observe(doc.querySelector("main"), {childList: true});
}
</script><iframe src="%s" onload="inspect(this.contentDocument)" style="display:block;border:0;width:%dpx;height:100vh"></iframe><img src="/hold" hidden>`

// TestBrowser leaves its screenshots in the directory $SCREENSHOTS.
func TestBrowser(t *testing.T) {
	fleet, _ := startFleet(t)
	browse(t, "fold", "/ops/", http.StripPrefix("/ops", fleet.Config.Handler), 3200)
	_, address := startNova(t)
	nova, err := url.Parse(address)
	testkit.Must(t, err)
	browse(t, "nova", "/ui/", httputil.NewSingleHostReverseProxy(nova), 700)
}

func browse(t *testing.T, page, path string, h http.Handler, height int) {
	for screen, size := range map[string][2]int{"desk": {1280, height}, "phone": {375, height * 13 / 8}} {
		name := page + "-" + screen
		var faults atomic.Value
		inspected := make(chan struct{})
		mux := http.NewServeMux()
		mux.Handle(path, h)
		mux.HandleFunc("/{$}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, harness, path, size[0]) })
		mux.HandleFunc("/result", func(_ http.ResponseWriter, r *http.Request) {
			faults.Store(r.FormValue("faults"))
			close(inspected)
		})
		mux.HandleFunc("/hold", func(_ http.ResponseWriter, r *http.Request) {
			select {
			case <-inspected:
			case <-r.Context().Done():
			}
		})
		s := httptest.NewServer(mux)
		t.Cleanup(s.Close)
		// The browser loads only this test's pages, and containers often can't provide its sandbox.
		run(t, "", cmp.Or(os.Getenv("CHROMIUM"), "chromium"), "--headless", "--no-sandbox", "--disable-gpu", "--hide-scrollbars",
			"--disable-background-networking", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
			"--user-data-dir="+t.TempDir(), fmt.Sprintf("--window-size=%d,%d", size[0], size[1]),
			"--screenshot="+filepath.Join(cmp.Or(os.Getenv("SCREENSHOTS"), t.TempDir()), name+".png"), s.URL)
		if got := faults.Load(); got != "" {
			t.Errorf("%s: faults %v (nil if the page was not updated)", name, got)
		}
	}
}
