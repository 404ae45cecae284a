//! Prints a run's progress on standard error: one line per event and, on a terminal, a status line that updates in place.

use std::cell::Cell;
use std::io::{IsTerminal as _, Write as _, stderr};
use std::time::{Duration, Instant};

/// The shortest time between updates of the status line.
const DRAW_EVERY: Duration = Duration::from_millis(200);

/// The most characters in the status line. A longer line would wrap and could not be erased.
const WIDTH: usize = 100;

/// The progress display of a run.
pub struct Progress {
    begun: Instant,
    is_terminal: bool,
    drawn: Cell<Option<Instant>>,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            begun: Instant::now(),
            is_terminal: stderr().is_terminal(),
            drawn: Cell::new(None),
        }
    }
}

impl Progress {
    /// Prints a permanent line with the elapsed time.
    pub fn say(&self, text: &str) {
        self.wipe();
        eprintln!("{:>6.1} s  {text}", self.begun.elapsed().as_secs_f64());
    }

    /// Prints the heading of a new phase.
    pub(super) fn phase(&self, name: &str) {
        self.say(&format!("-- {name}"));
    }

    /// Updates the status line, if standard error is a terminal.
    pub(super) fn show(&self, text: &str) {
        let is_due = self
            .drawn
            .get()
            .is_none_or(|drawn| drawn.elapsed() >= DRAW_EVERY);
        if !self.is_terminal || !is_due {
            return;
        }
        let line: String = text
            .lines()
            .next()
            .unwrap_or_default()
            .chars()
            .take(WIDTH)
            .collect();
        eprint!(
            "\r\x1b[2K{:>6.1} s  {line}",
            self.begun.elapsed().as_secs_f64()
        );
        // A failure to show progress must not affect the run.
        let _ = stderr().flush();
        self.drawn.set(Some(Instant::now()));
    }

    /// Shows a progress bar and the cluster's health in the status line.
    pub(super) fn tick(&self, at: Duration, of: Duration, failing: Option<&str>) {
        let part = (at.as_secs_f64() / of.as_secs_f64().max(0.001)).min(1.0);
        let done = (part * 20.0) as usize;
        self.show(&format!(
            "[{}{}] {:.0}/{:.0} s  {}",
            "#".repeat(done),
            ".".repeat(20 - done),
            at.as_secs_f64(),
            of.as_secs_f64(),
            failing.unwrap_or("healthy")
        ));
    }

    fn wipe(&self) {
        if self.drawn.take().is_some() {
            eprint!("\r\x1b[2K");
        }
    }
}
