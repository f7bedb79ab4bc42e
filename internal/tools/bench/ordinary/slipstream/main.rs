//! slipstream's side of `make peers`. It obeys the commands await, record and commits of the Go package script.
//! Its arguments are the server's URL, the store's directory and the side's name.
use serde_json::{json, Value};
use slipstream::*;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::UNIX_EPOCH;
use tokio::sync::watch;

type Res<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Default)]
struct Progress {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    applied: u64,
    /// Revisions with their Unix times in nanoseconds, while they are recorded.
    commits: Option<Vec<(u64, u64)>>,
}

impl Progress {
    fn advance(&self, revision: u64) {
        let mut state = self.state.lock().unwrap();
        state.applied = revision;
        if let Some(commits) = &mut state.commits {
            commits.push((revision, UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64));
        }
        self.changed.notify_all();
    }

    fn answer(&self, line: &str) -> String {
        let mut state = self.state.lock().unwrap();
        match line.split_once(' ').unwrap_or((line, "")) {
            ("await", revision) => {
                let revision: u64 = revision.parse().unwrap();
                drop(self.changed.wait_while(state, |s| s.applied < revision));
            }
            ("record", _) => state.commits = Some(Vec::new()),
            ("commits", _) => {
                let commits = state.commits.take().unwrap().into_iter();
                return Value::from_iter(commits.map(|c| json!({"Revision": c.0, "UnixNano": c.1}))).to_string();
            }
            _ => panic!("unknown command {line}"),
        }
        "done".into()
    }
}

/// Applies updates until it is stopped. It decodes no value, which is the least work that slipstream allows.
async fn follow<S: SnapshotStore + Send + 'static>(
    watcher: Arc<dyn KvWatcher>,
    (cursor, store): (WatchCursor, S),
    on_applied: impl Fn(u64) + Send + 'static,
    stopped: watch::Receiver<bool>,
) -> Res<(WatchCursor, S)> {
    let end = watch_applied_owned(
        watcher,
        WatchScope::All,
        Some(cursor),
        None,
        Some(store),
        None,
        BatchConfig::default(),
        |_: &KvUpdate| None::<()>,
        |_| {},
        move |cursor: WatchCursor| on_applied(cursor.as_u64().unwrap_or(0)),
        stopped,
    )
    .await;
    Ok((end.result?, end.store.ok_or("the store was lost")?))
}

async fn run<S: SnapshotStore + Send + 'static>(
    url: &str,
    (mut cursor, mut store): (WatchCursor, S),
    settle: impl Fn(&S) -> Res<()>,
) -> Res<()> {
    let conn = NatsConnection::new(NatsConnectionConfig { url: url.into(), creds: None, creds_file: None });
    conn.connect().await?;
    let watcher = conn.store("edge").await?.watcher().ok_or("no watcher")?;

    let first_start = cursor.as_u64().unwrap_or(0) == 0;
    if first_start {
        let js = async_nats::jetstream::new(async_nats::connect(url).await?);
        let head = js.get_stream("KV_edge").await?.cached_info().state.last_sequence;
        let (stop, stopped) = watch::channel(false);
        let stop_at_head = move |revision| {
            if revision >= head {
                stop.send_replace(true);
            }
        };
        (cursor, store) = follow(watcher.clone(), (cursor, store), stop_at_head, stopped).await?;
    }
    store.get("route.t.last")?.ok_or("the last route is missing")?;
    println!("read");
    if first_start {
        settle(&store)?; // as slipstream's documentation advises after a load
    }

    let (stop, stopped) = watch::channel(false);
    let progress = Arc::new(Progress::default());
    let asked = progress.clone();
    std::thread::spawn(move || {
        for line in std::io::stdin().lines() {
            println!("{}", asked.answer(&line.unwrap()));
        }
        stop.send_replace(true);
    });
    follow(watcher, (cursor, store), move |revision| progress.advance(revision), stopped).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Res<()> {
    let args: Vec<String> = std::env::args().collect();
    let (url, dir, side) = (&args[1], Path::new(&args[2]), &args[3]);
    if side == "fjall" {
        run(url, FjallSnapshot::open(dir, FjallConfig::default())?, |s| Ok(s.settle()?)).await
    } else {
        run(url, RocksDbSnapshot::open(dir, RocksDbConfig::default())?, |s| Ok(s.settle()?)).await
    }
}
