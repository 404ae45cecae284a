//! The read/write register model for the linearizability search. A register is a tag, or a service's desired count and task definition.

use std::collections::{BTreeMap, BTreeSet};

use super::super::registers::{RegisterOp, register_ops};
use super::search::{Object, Operation};
use crate::history::Call;

/// A write or read of a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueOp {
    Write(ValueId),
    Read(ValueId),
}

/// The id of an interned value. 0 means that the register is unset.
pub(super) type ValueId = u32;

/// Stands for any value that is not read in the current window.
const SOMETHING_ELSE: ValueId = ValueId::MAX;

/// The sequential specification of a register.
pub(super) struct RegisterModel;

impl Object for RegisterModel {
    type State = ValueId;
    type What = ValueOp;

    fn after(state: ValueId, what: &ValueOp) -> Vec<ValueId> {
        match *what {
            ValueOp::Write(id) => vec![id],
            ValueOp::Read(id) if id == state => vec![state],
            ValueOp::Read(_) => Vec::new(),
        }
    }

    fn simplify(operations: &mut Vec<Operation<ValueOp>>) {
        drop_unread(operations);
    }
}

/// Removes writes that never returned and whose values were never read. The search can assume that they did not take effect.
pub(super) fn drop_unread(operations: &mut Vec<Operation<ValueOp>>) {
    let read: BTreeSet<ValueId> = operations.iter().filter_map(read).collect();
    operations.retain(|one| match one.what {
        ValueOp::Write(id) => one.to_us < u64::MAX || read.contains(&id),
        ValueOp::Read(_) => true,
    });
}

fn read(operation: &Operation<ValueOp>) -> Option<ValueId> {
    match operation.what {
        ValueOp::Read(id) => Some(id),
        ValueOp::Write(_) => None,
    }
}

/// The possible values of a register before a window: any value read in the window, or some other value.
pub(super) fn starts(window: &[Operation<ValueOp>]) -> Vec<ValueId> {
    let read = window.iter().filter_map(read).chain([SOMETHING_ELSE]);
    let starts: BTreeSet<ValueId> = read.collect();
    starts.into_iter().collect()
}

/// Interns values as integers, because the search compares them often.
#[derive(Default)]
pub(super) struct Interner(BTreeMap<String, ValueId>);

impl Interner {
    /// The register operations of a call, each with its register's name.
    pub(super) fn operations_of(&mut self, call: &Call) -> Vec<(String, ValueOp)> {
        let operations_of = register_ops(call).into_iter().map(|(register, op)| {
            let operation = match op {
                RegisterOp::Write(value) => ValueOp::Write(self.number(value)),
                RegisterOp::Read(Some(value)) => ValueOp::Read(self.number(value)),
                RegisterOp::Read(None) => ValueOp::Read(0),
            };
            (register, operation)
        });
        operations_of.collect()
    }

    fn number(&mut self, value: String) -> ValueId {
        let next = ValueId::try_from(self.0.len() + 1)
            .expect("a run has fewer than u32::MAX distinct values");
        *self.0.entry(value).or_insert(next)
    }
}
