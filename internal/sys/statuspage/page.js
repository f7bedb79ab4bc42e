const main = document.querySelector("main");
let source, updated = Date.now();

function show(event) {
  updated = Date.now();
  if (!getSelection().isCollapsed || main.querySelector(":focus-visible")) return; // someone is copying or tabbing
  const offsets = [...main.querySelectorAll(".scroll")].map((e) => e.scrollLeft);
  main.innerHTML = event.data;
  main.querySelectorAll(".scroll").forEach((e, i) => (e.scrollLeft = offsets[i] || 0));
}

setInterval(() => {
  if (document.hidden) {
    source?.close();
    updated = Date.now();
  } else if (!source || source.readyState === EventSource.CLOSED) {
    source = new EventSource("events");
    source.onmessage = show;
  }
  document.getElementById("stale").hidden = Date.now() - updated < 8000;
}, 2000);
