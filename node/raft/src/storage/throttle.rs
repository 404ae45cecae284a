//! How fast the whole state is encoded. For a large one that is a second of work that never waits, and the kernel lets such a thread keep its processor for
//! milliseconds: so long a write waits, wherever one of its threads wakes up behind that one. So beside a node that serves, the work is done in short stretches.

use std::io::{self, Write};
use std::time::Duration;

/// What is encoded in one go: a fifth of a millisecond of work, less than a write takes.
const STRETCH_BYTES: usize = 32 << 10;
/// After each stretch. All of them add 13 ms to a MiB.
const REST: Duration = Duration::from_micros(400);

/// Whether others are to be considered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    rest: fn(Duration),
}

impl Pace {
    /// Without rests: nobody is served meanwhile.
    pub(crate) const FULL: Self = Self::resting_by(|_| ());

    /// Leaves most of the processor's time to those who serve, if `rest` gives it up for as long as it is told.
    pub(crate) const fn resting_by(rest: fn(Duration)) -> Self {
        Self { rest }
    }

    /// `out`, which holds whoever writes to it to this pace.
    pub(crate) fn hold(self, out: impl Write) -> impl Write {
        Stretches {
            out,
            written: 0,
            between: move || (self.rest)(REST),
        }
    }
}

struct Stretches<W, F> {
    out: W,
    /// Of this stretch.
    written: usize,
    between: F,
}

impl<W: Write, F: FnMut()> Write for Stretches<W, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.written >= STRETCH_BYTES {
            (self.between)();
            self.written = 0;
        }
        let taken = self.out.write(bytes)?;
        self.written += taken;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_arrives_with_a_rest_between_stretches_and_none_after_the_last() {
        for (length, expected) in [
            (STRETCH_BYTES, 0),
            (STRETCH_BYTES + 1, 1),
            (5 * STRETCH_BYTES, 4),
        ] {
            let body: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let mut rests = 0;
            let mut stretches = Stretches {
                out: Vec::new(),
                written: 0,
                between: || rests += 1,
            };
            for row in body.chunks(512) {
                stretches.write_all(row).unwrap();
            }
            assert!(stretches.out == body, "{length}");
            assert_eq!(rests, expected, "{length}");
        }
    }
}
