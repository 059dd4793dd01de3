//! The history of the clients by key, for the checker.

use std::cell::RefCell;

/// A key, by its index.
pub(crate) type KeyIndex = usize;

/// An operation on a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Read,
    Exists,
    Write(String),
    Delete,
    Push(String),
    List,
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Unknown: no reply, or an error after which the request may be executed now, later or never.
    Unknown,
    /// An error which states that the request is not executed.
    NotExecuted,
    /// Done.
    Done,
    /// The value that a read returned.
    Text(Option<String>),
    /// Whether the key existed.
    Found(bool),
    /// The length of the list after a push.
    Len(usize),
    /// The list that a read returned.
    Items(Vec<String>),
}

/// An operation on a key. Times are positions in the order of all events.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) client: u64,
    pub(crate) action: Action,
    pub(crate) invoked: u64,
    pub(crate) ended: u64,
    pub(crate) outcome: Outcome,
}

/// All operations of a run, by key.
#[derive(Debug)]
pub(crate) struct History {
    by_key: RefCell<Vec<Vec<Operation>>>,
}

/// The position of an operation in the history.
pub(crate) type OperationId = (KeyIndex, usize);

impl History {
    pub(crate) fn new(keys: usize) -> Self {
        Self { by_key: RefCell::new(vec![Vec::new(); keys]) }
    }

    /// Records the start of an operation. Its outcome is unknown until it ends.
    pub(crate) fn begin(
        &self,
        client: u64,
        key: KeyIndex,
        action: Action,
        moment: u64,
    ) -> OperationId {
        let mut by_key = self.by_key.borrow_mut();
        let operations = &mut by_key[key];
        operations.push(Operation {
            client,
            action,
            invoked: moment,
            ended: u64::MAX,
            outcome: Outcome::Unknown,
        });
        (key, operations.len() - 1)
    }

    pub(crate) fn end(&self, (key, place): OperationId, outcome: Outcome, moment: u64) {
        let operation = &mut self.by_key.borrow_mut()[key][place];
        operation.ended = moment;
        operation.outcome = outcome;
    }

    /// Forgets the results of the reads between two events.
    pub(crate) fn forget_reads(&self, since: u64, until: u64) {
        for it in self.by_key.borrow_mut().iter_mut().flatten() {
            if it.invoked <= until
                && it.ended >= since
                && matches!(it.action, Action::Read | Action::Exists | Action::List)
            {
                it.outcome = Outcome::Unknown;
            }
        }
    }

    /// Forgets the outcomes of the operations that a server may have executed between two events: it has lost them. Their
    /// replies may arrive later, behind those to earlier requests of the client.
    pub(crate) fn forget(&self, since: u64, until: u64) {
        for operation in self.by_key.borrow_mut().iter_mut().flatten() {
            if operation.invoked <= until && operation.ended >= since {
                operation.outcome = Outcome::Unknown;
            }
        }
    }

    /// Forgets the outcomes of all operations on a key that ended before an event: a server has lost the key.
    pub(crate) fn forget_key(&self, key: KeyIndex, until: u64) {
        for operation in &mut self.by_key.borrow_mut()[key] {
            if operation.ended <= until {
                operation.outcome = Outcome::Unknown;
            }
        }
    }

    /// Returns the history.
    pub(crate) fn operations(&self) -> Vec<Vec<Operation>> {
        self.by_key.borrow().clone()
    }
}
