//! slipstream's side of `make peers`. It takes the flags and prints the JSON of the Go roles "fold", "follow" and "get".
use serde_json::{json, Value};
use slipstream::*;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

type Res<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn flag(name: &str) -> String {
    std::env::args().skip_while(|a| a != name).nth(1).unwrap_or_default()
}

fn cpu() -> f64 {
    let mut t = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &mut t) };
    t.tv_sec as f64 + t.tv_nsec as f64 / 1e9
}

fn peak_mb() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    Some(status.split("VmHWM:").nth(1)?.split_whitespace().next()?.parse::<f64>().ok()? / 1024.0)
}

/// Opens the store and applies what the bucket has. With `live` updates, it measures only those.
async fn follow<S: SnapshotStore + Send + 'static>(open: impl Fn() -> Res<(WatchCursor, S)>, bucket: &str, live: u64) -> Res<Value> {
    let js = async_nats::jetstream::new(async_nats::connect(flag("-url")).await?);
    let head = js.get_stream(format!("KV_{bucket}")).await?.info().await?.state.last_sequence;
    let conn = NatsConnection::new(NatsConnectionConfig { url: flag("-url"), creds: None, creds_file: None });
    conn.connect().await?;
    let watcher = conn.store(bucket).await?.watcher().ok_or("no watcher")?;
    let mut batch = BatchConfig::default();
    if flag("-window") == "0" {
        batch.window = Duration::ZERO;
    }
    let (began, mut cpu_before) = (Instant::now(), cpu());
    let (resume, store) = open()?;
    let messages = if live > 0 { live } else { head - resume.as_u64().unwrap_or(0) };
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let result = Arc::new(Mutex::new(None));
    let (out, mut applied) = (result.clone(), Vec::new());
    let on_applied = move |cursor: WatchCursor| {
        let at = cursor.as_u64().unwrap_or(0);
        if at < head + live / 10 {
            return;
        }
        if live > 0 && applied.is_empty() {
            cpu_before = cpu();
        }
        applied.push([at, UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64]);
        if at >= applied[0][0] + live {
            out.lock().unwrap().get_or_insert(json!({"messages": messages, "seconds": began.elapsed().as_secs_f64(),
                "cpu_seconds": cpu() - cpu_before, "peak_mb": peak_mb(), "applied": applied}));
            let _ = stop.send(true);
        }
    };
    let parse = |_: &KvUpdate| None::<()>; // the least work that it allows
    watch_applied(watcher, WatchScope::All, Some(resume), None, Some(store), None, batch, parse, |_| {}, on_applied, stopped).await?;
    let result = result.lock().unwrap().take();
    Ok(result.ok_or("the watch ended early")?)
}

/// Reads the same keys as picker in reads.go.
fn get(store: impl SnapshotStore) -> Res<Value> {
    let (keys, reads) = (flag("-keys").parse::<u64>()?, flag("-reads").parse::<usize>()?);
    let (mut figures, mut x) = (json!({}), 88172645463325252u64);
    let key_of = |i: u64| format!("route.t{:08}.d{:08}", i / 1000, i);
    for pass in ["cold", "uniform", "zipf-warmup", "zipf"] {
        for i in 0..if pass == "uniform" { keys } else { 0 } {
            store.get(&key_of(i))?; // fills the caches
        }
        let mut took = Vec::with_capacity(reads);
        for _ in 0..reads {
            x ^= x << 13;
            x ^= x >> 7;
            x ^= x << 17;
            let u = (x >> 11) as f64 / (1u64 << 53) as f64;
            let rank = (1.0 + u * (((keys + 1) as f64).powf(-0.01) - 1.0)).powf(-100.0) as u64;
            let i = if pass.starts_with("zipf") { rank * 104729 } else { x } % keys;
            let key = key_of(i);
            let began = Instant::now();
            std::hint::black_box(store.get(&key)?.ok_or("a key is missing")?);
            took.push(began.elapsed().as_nanos() as f32 / 1e3);
        }
        took.sort_unstable_by(f32::total_cmp);
        figures[format!("{pass}-mean-us")] = json!(took.iter().map(|t| *t as f64).sum::<f64>() / reads as f64);
        figures[format!("{pass}-p99-us")] = json!(took[reads * 99 / 100]);
    }
    Ok(json!({"figures": figures, "peak_mb": peak_mb()}))
}

async fn run<S: SnapshotStore + Send + 'static>(open: impl Fn() -> Res<(WatchCursor, S)>, settle: impl Fn(&S) -> Res<()>) -> Res<Value> {
    match flag("-role").as_str() {
        "get" => {
            let (_, store) = open()?;
            settle(&store)?; // as its documentation says
            get(store)
        }
        "follow" => follow(open, "live", flag("-live").parse::<u64>()? * 1000).await,
        _ => follow(open, "test", 0).await,
    }
}

#[tokio::main]
async fn main() -> Res<()> {
    let dir = std::path::PathBuf::from(flag("-dir"));
    let result = match flag("-store").as_str() {
        "fjall" => run(|| Ok(FjallSnapshot::open(&dir, FjallConfig::default())?), |s| Ok(s.settle()?)).await?,
        _ => run(|| Ok(RocksDbSnapshot::open(&dir, RocksDbConfig::default())?), |s| Ok(s.settle()?)).await?,
    };
    println!("{result}");
    Ok(())
}
