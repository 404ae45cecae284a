//! A node's simulated disk, which persists across restarts. A write is visible immediately, but durable only after an fsync. A
//! power loss keeps all fsynced data and a random part of the rest.
//!
//! `disk` implements the product's `Files` trait, `content` models file contents, `names` models directory entries, and `image`
//! copies and restores a whole disk.

mod content;
mod disk;
mod image;
mod names;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use self::content::Contents;
use self::names::Names;
use super::Incarnation;
use crate::trace::{Event, Trace};

pub use disk::Mount;
pub use image::Image;

/// The errno for an I/O error.
const EIO: i32 = 5;

/// A shared handle to one node's disk.
#[derive(Clone)]
pub struct Disk {
    state: Arc<Mutex<DiskState>>,
    trace: Trace,
}

/// A disk's contents and its active faults.
struct DiskState {
    rng: SmallRng,
    names: Names,
    contents: Contents,
    /// The incarnation that has mounted the disk. Operations of earlier incarnations fail.
    user: Option<Incarnation>,
    locks: Vec<std::path::PathBuf>,
    /// The number of mutating operations so far.
    operations: u64,
    /// The power fails when `operations` exceeds this value.
    power_goes_at: Option<u64>,
    /// One operation fails when `operations` exceeds this value.
    fails_at: Option<u64>,
    is_full: bool,
    /// The minimum and maximum duration of an fsync, in microseconds.
    sync_us: (u64, u64),
    /// The extra delay that a fault adds to each fsync.
    slower_by: Duration,
    /// Whether syncs never return.
    hangs: bool,
    /// The latency accumulated since the last call of `take_latency`.
    latency: Duration,
}

impl Disk {
    /// Creates an empty disk. `sync_us` is the range of an fsync's duration, in microseconds.
    #[must_use]
    pub fn new(seed: u64, sync_us: (u64, u64), trace: Trace) -> Self {
        let state = DiskState {
            rng: SmallRng::seed_from_u64(seed),
            names: Names::default(),
            contents: Contents::default(),
            user: None,
            locks: Vec::new(),
            operations: 0,
            power_goes_at: None,
            fails_at: None,
            is_full: false,
            sync_us,
            slower_by: Duration::ZERO,
            hangs: false,
            latency: Duration::ZERO,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            trace,
        }
    }

    /// Mounts the disk for a new incarnation, and invalidates all earlier handles and locks.
    #[must_use]
    pub fn mount(&self, incarnation: &Incarnation) -> Mount {
        let mut state = self.state.lock();
        state.user = Some(incarnation.clone());
        state.contents.release_all();
        state.locks.clear();
        state.latency = Duration::ZERO;
        Mount::new(self.clone(), incarnation.clone())
    }

    /// Simulates a power loss, which discards a random part of the unsynced changes.
    pub fn lose_power(&self) {
        let DiskState {
            rng,
            names,
            contents,
            user,
            power_goes_at,
            fails_at,
            ..
        } = &mut *self.state.lock();
        *user = None;
        (*power_goes_at, *fails_at) = (None, None);
        let before = names.files();
        names.lose_power(rng);
        let after = names.files();
        let named = after.values().copied().collect();
        let lengths = contents.lose_power(rng, &named);
        for (path, inode) in &before {
            let place = path.display();
            match lengths.get(inode).filter(|_| after.contains_key(path)) {
                Some((visible, durable)) => self
                    .trace
                    .note(format_args!("{place}: {durable} of {visible} bytes kept")),
                None => self.trace.note(format_args!("{place}: lost")),
            }
        }
    }

    /// Schedules a power loss after this many further operations. It ends the incarnation that uses the disk.
    pub fn cut_power_after(&self, operations: u64) {
        let mut state = self.state.lock();
        state.power_goes_at = Some(state.operations + operations);
    }

    /// Schedules one I/O error after this many further operations.
    pub fn fail_after(&self, operations: u64) {
        let mut state = self.state.lock();
        state.fails_at = Some(state.operations + operations);
    }

    /// Sets whether the disk is full.
    pub fn set_full(&self, is_full: bool) {
        self.state.lock().is_full = is_full;
    }

    /// Sets the extra delay of each fsync.
    pub fn set_slower(&self, by: Duration) {
        self.state.lock().slower_by = by;
    }

    /// Sets whether new fsyncs hang for the rest of the run.
    pub fn set_hanging(&self, hangs: bool) {
        self.state.lock().hangs = hangs;
    }

    /// Whether the disk has room and its usual speed.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        let state = self.state.lock();
        !state.is_full && !state.hangs && state.slower_by.is_zero()
    }

    /// Clears scheduled failures, the full state and the extra delay. The contents are unchanged.
    pub fn repair(&self) {
        let mut state = self.state.lock();
        (state.power_goes_at, state.fails_at) = (None, None);
        state.is_full = false;
        state.slower_by = Duration::ZERO;
    }
}

impl DiskState {
    /// Fails unless the incarnation is alive and has mounted the disk.
    fn admit(&self, incarnation: &Incarnation) -> io::Result<()> {
        let is_user = self
            .user
            .as_ref()
            .is_some_and(|user| user.number == incarnation.number && !incarnation.is_over());
        if is_user { Ok(()) } else { Err(failed()) }
    }

    /// Counts a mutating operation, and triggers any power loss or I/O error that is due.
    fn begin(&mut self, incarnation: &Incarnation, trace: &Trace) -> io::Result<()> {
        self.admit(incarnation)?;
        self.operations += 1;
        if self.power_goes_at.is_some_and(|at| self.operations > at) {
            self.power_goes_at = None;
            trace.record(Event::Fault(format!("power of {incarnation} goes")));
            incarnation.end();
            return Err(failed());
        }
        if self.fails_at.is_some_and(|at| self.operations > at) {
            self.fails_at = None;
            trace.record(Event::Fault(format!("disk of {incarnation} fails")));
            return Err(failed());
        }
        Ok(())
    }

    fn take_sync_time(&mut self) {
        let (shortest, longest) = self.sync_us;
        let drawn = Duration::from_micros(self.rng.random_range(shortest..=longest));
        self.latency += drawn + self.slower_by;
        if self.hangs {
            self.latency += Duration::from_secs(86_400);
        }
    }
}

fn failed() -> io::Error {
    io::Error::from_raw_os_error(EIO)
}
