//! The thread that owns a module, and the bounded queue of its callers (I6).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel, sync_channel};
use std::time::{Duration, Instant};

use certus_pki::Diagnostic;
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::module::Module;
use crate::{KeyUri, SETTINGS, unavailable};

/// The most callers that wait for one module. If the token is slow, [`TURN_WITHIN`] ends their wait.
const WAITING_MAX: usize = 256;
/// Places that requests for certificates leave free, for revocation lists and new issuers.
const RESERVED: usize = 4;
/// A node waits 10 s for its manager, and needs time to ask another one.
pub(crate) const SIGN_WITHIN: Duration = Duration::from_secs(5);
/// A module may read a smart card or a whole key ring before its first login.
pub(crate) const OPEN_WITHIN: Duration = Duration::from_secs(20);
/// A device that does not answer sooner has to end its sessions by itself.
const CLOSE_WITHIN: Duration = Duration::from_secs(3);
/// A request whose turn comes later is refused. Otherwise an overloaded token would sign only for callers that have left.
const TURN_WITHIN: Duration = Duration::from_secs(3);
/// A smart card needs minutes for an RSA key, and a person for a PIN.
pub(crate) const SLOW_WITHIN: Duration = Duration::from_secs(300);

type Job = Box<dyn FnOnce(&mut Module) + Send>;

#[derive(Clone)]
struct Device {
    jobs: Sender<Job>,
    waiting: Arc<AtomicUsize>,
    open_tokens: Arc<Mutex<Vec<KeyUri>>>,
}

static DEVICES: Mutex<BTreeMap<PathBuf, Device>> = Mutex::new(BTreeMap::new());

/// Runs `job` on the thread of the URI's module, and waits. Other tasks of an asynchronous caller go on meanwhile.
pub(crate) fn call<T: Send + 'static>(
    uri: &KeyUri,
    limit: Duration,
    job: impl FnOnce(&mut Module) -> Result<T, Diagnostic> + Send + 'static,
) -> Result<T, Diagnostic> {
    let is_open = device_of(uri.module())?.open_tokens.lock().contains(&uri.token());
    let limit = if is_open { limit } else { limit.max(OPEN_WITHIN + SIGN_WITHIN) };
    let limit = if SETTINGS.read().prompt.is_some() { SLOW_WITHIN } else { limit };
    let (answer, answered) = sync_channel(1);
    submit(uri, WAITING_MAX + RESERVED, limit, move |module| drop(answer.send(job(module))))?;
    let wait = || answered.recv_timeout(limit).unwrap_or_else(|_| Err(silent(limit)));
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
        _ => wait(),
    }
}

/// Runs `job` as [`call`] does, without occupying a thread. Fails if it gets no turn, or does not end in time.
pub(crate) async fn request<T: Send + 'static>(
    uri: &KeyUri,
    job: impl FnOnce(&mut Module) -> T + Send + 'static,
) -> Result<T, Diagnostic> {
    let (answer, answered) = tokio::sync::oneshot::channel();
    submit(uri, WAITING_MAX, TURN_WITHIN, move |module| {
        if !answer.is_closed() {
            let _ = answer.send(job(module));
        }
    })?;
    tokio::time::timeout(SIGN_WITHIN, answered).await.map_err(|_| silent(SIGN_WITHIN))?.map_err(|_| busy())
}

/// Ends the sessions of all modules. Some devices have only a few, and keep those of a process that has exited.
pub fn close() {
    let (done, all_done) = channel::<()>();
    for device in DEVICES.lock().values() {
        let done = done.clone();
        let _ = device.jobs.send(Box::new(move |module| {
            module.finalise();
            drop(done);
        }));
    }
    drop(done);
    let _ = all_done.recv_timeout(CLOSE_WITHIN);
}

/// Queues a job, unless `waiting_max` others wait. It is dropped if its turn comes after `limit`.
fn submit(
    uri: &KeyUri,
    waiting_max: usize,
    limit: Duration,
    job: impl FnOnce(&mut Module) + Send + 'static,
) -> Result<(), Diagnostic> {
    let Device { jobs, waiting, .. } = device_of(uri.module())?;
    if waiting
        .try_update(Ordering::Relaxed, Ordering::Relaxed, |count| (count < waiting_max).then_some(count + 1))
        .is_err()
    {
        return Err(busy());
    }
    let deadline = Instant::now() + limit;
    let queued = jobs.send(Box::new(move |module| {
        waiting.fetch_sub(1, Ordering::Relaxed);
        if Instant::now() < deadline {
            job(module);
        }
    }));
    queued.map_err(|_| silent(limit))
}

fn device_of(path: PathBuf) -> Result<Device, Diagnostic> {
    let mut devices = DEVICES.lock();
    if let Some(device) = devices.get(&path) {
        return Ok(device.clone());
    }
    // Two paths to one file share the module's state, and so its thread.
    let file =
        if path.is_absolute() { path.canonicalize().ok() } else { None }.unwrap_or_else(|| path.clone());
    let device = devices.get(&file).cloned().map_or_else(|| start(path.clone()), Ok)?;
    devices.extend([(file, device.clone()), (path, device.clone())]);
    Ok(device)
}

fn start(path: PathBuf) -> Result<Device, Diagnostic> {
    let (jobs, queue) = channel::<Job>();
    let open_tokens = Arc::<Mutex<_>>::default();
    let shown = Arc::clone(&open_tokens);
    let serve = move || {
        let mut module = Module::new(path, shown);
        queue.into_iter().for_each(|job| job(&mut module));
    };
    let started = std::thread::Builder::new().name("pkcs11".to_owned()).spawn(serve);
    started.map_err(|error| {
        unavailable("no thread for the PKCS#11 module could be started").fact("because", error)
    })?;
    Ok(Device { jobs, waiting: Arc::default(), open_tokens })
}

fn busy() -> Diagnostic {
    unavailable("the PKCS#11 token is busy").hint("try again in a few seconds")
}

fn silent(limit: Duration) -> Diagnostic {
    unavailable(format!("the PKCS#11 token did not answer within {} s", limit.as_secs()))
        .hint("check the device, and the connection to it")
}
