//! Log events on disk: compressed blocks in segment files, and queries over them.
//!
//! ```text
//! container --> agent: Spool --blocks--> two nodes: Store --pages--> merge --> API
//! ```
//!
//! An event is identified by its time, its source and its sequence number in that source. A block may therefore be stored any number of times:
//! queries remove duplicates. All I/O is blocking, and no function reads a clock.
//!
//! A *source* is one writer of events, such as a container. A *block* holds compressed events of one source. A *segment* is a
//! file of blocks, and is *sealed* once it is no longer appended to. A [`Spool`] buffers one container's blocks on the agent, and
//! a [`Store`] keeps blocks on a node.
//!
//! Start reading at `block` and `frame` for the format, then `store` for writes and `scan` for queries.

mod block;
mod compaction;
mod frame;
mod index;
mod page;
mod pattern;
mod repair;
mod scan;
mod spool;
mod store;
#[cfg(test)]
mod tests;

pub use block::{BLOCK_BYTES, BlockBuilder, EVENT_BYTES_MAX, Line, check_block, visit_lines};
pub use page::{PAGE_EVENTS_MAX, merge_pages, merge_streams};
pub use pattern::Pattern;
pub use repair::SegmentBlocks;
pub use spool::Spool;
pub use store::{Retention, Stats, Store};
