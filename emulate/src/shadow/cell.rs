//! [`Cell`], the race detector's record of the accesses to one word or byte.

use super::{Access, AccessKind, Accessor};

/// The accesses that later ones must be checked against: nearly always a write and a read. It is small, since
/// the emulator spends most of its time waiting for cells to come from memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Cell {
    write: Option<Access>,
    read: Option<Access>,
    others: Option<Box<Others>>,
}

const _: () = assert!(size_of::<Cell>() <= 56);

/// Reads beside the one in the cell, and atomic accesses.
#[derive(Clone, Debug, Default)]
struct Others {
    reads: Set,
    atomics: Set,
}

/// Accesses of several threads.
#[derive(Clone, Debug, Default)]
struct Set {
    accesses: Vec<Access>,
    /// The block of all these threads; `None` where they are of several.
    block: Option<u32>,
    /// No access is of a later clock.
    newest: u32,
}

impl Set {
    /// Whether `by` knows of all: after a barrier everyone does, and none needs to be looked at.
    #[inline]
    fn is_known(&self, by: &Accessor<'_>) -> bool {
        self.accesses.is_empty() || self.block.is_some_and(|block| by.view.min_clock(block) >= self.newest)
    }

    /// One that conflicts with what `by` does, of those that do not happen before it.
    #[inline]
    fn find(&self, by: &Accessor<'_>, conflicts: impl Fn(&Access) -> bool) -> Option<Access> {
        if self.is_known(by) {
            return None;
        }
        self.accesses.iter().find(|old| conflicts(old) && !by.knows(old.tid, old.clock)).copied()
    }

    /// Adds an access; drops those that it stands for, since whoever knows of it knows of them.
    fn add(&mut self, access: Access, by: &Accessor<'_>) {
        if self.is_known(by) {
            self.accesses.retain(|old| old.how != access.how);
        }
        if self.accesses.is_empty() {
            (self.block, self.newest) = (Some(by.block()), access.clock);
        } else {
            self.block = self.block.filter(|block| *block == by.block());
            self.newest = self.newest.max(access.clock);
        }
        // A thread's latest access stands for its earlier ones. To look for those each time would take longer
        // than to drop them now and then.
        let len = self.accesses.len();
        if len >= 1024 && len == self.accesses.capacity() {
            self.accesses.sort_unstable_by_key(|old| (old.tid, old.how, !old.clock));
            self.accesses.dedup_by_key(|old| (old.tid, old.how));
            self.accesses.reserve(self.accesses.len());
        }
        self.accesses.push(access);
    }
}

impl Cell {
    /// Returns a cell whose only recorded access is `write`.
    pub(super) fn written(write: Access) -> Self {
        Self { write: Some(write), ..Self::default() }
    }

    /// Checks an access against the recorded ones, and records it.
    ///
    /// # Errors
    ///
    /// Returns an earlier access that races with this one.
    #[inline]
    pub(super) fn access(&mut self, how: AccessKind, by: &Accessor<'_>) -> Result<(), Access> {
        let unordered = |old: &Access| !by.knows(old.tid, old.clock);
        let conflict = match (how, &self.others) {
            (AccessKind::Read, None) => None,
            (AccessKind::Read, Some(others)) => {
                others.atomics.find(by, |old| matches!(old.how, AccessKind::Atomic(_)))
            }
            (AccessKind::AtomicRead(_), None) => None,
            (AccessKind::AtomicRead(_), Some(others)) => others.conflicting_atomic(how, by),
            (AccessKind::Write | AccessKind::Atomic(_), others) => {
                self.read.filter(unordered).or_else(|| {
                    let others = others.as_ref()?;
                    others.reads.find(by, |_| true).or_else(|| others.conflicting_atomic(how, by))
                })
            }
        };
        if let Some(old) = self.write.filter(unordered).or(conflict) {
            return Err(old);
        }
        let access = Access::new(by.tid, by.clock, how, by.site);
        match how {
            AccessKind::Read if self.read.is_none_or(|old| old.tid == by.tid || !unordered(&old)) => {
                self.read = Some(access);
            }
            AccessKind::Read => self.others.get_or_insert_default().reads.add(access, by),
            AccessKind::Write => {
                (self.write, self.read) = (Some(access), None);
                if let Some(others) = &mut self.others {
                    others.reads.accesses.clear();
                    others.atomics.accesses.clear();
                }
            }
            AccessKind::AtomicRead(_) | AccessKind::Atomic(_) => {
                self.others.get_or_insert_default().atomics.add(access, by);
            }
        }
        Ok(())
    }

    pub(super) fn accesses(&self) -> impl Iterator<Item = &Access> {
        let others = self
            .others
            .iter()
            .flat_map(|others| others.reads.accesses.iter().chain(&others.atomics.accesses));
        self.write.iter().chain(&self.read).chain(others)
    }
}

impl Others {
    /// An atomic access that conflicts with a write or with an atomic one.
    fn conflicting_atomic(&self, how: AccessKind, by: &Accessor<'_>) -> Option<Access> {
        let own = match how {
            AccessKind::Read | AccessKind::Write => return self.atomics.find(by, |_| true),
            AccessKind::AtomicRead(own) | AccessKind::Atomic(own) => own,
        };
        // Every scope holds the threads of one block.
        if self.atomics.block == Some(by.block()) {
            return None;
        }
        let reads = matches!(how, AccessKind::AtomicRead(_));
        self.atomics.find(by, |old| match old.how {
            AccessKind::AtomicRead(_) if reads => false,
            AccessKind::AtomicRead(its) | AccessKind::Atomic(its) => {
                !(by.shares(old.tid, own) && by.shares(old.tid, its))
            }
            AccessKind::Read | AccessKind::Write => false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::View;
    use crate::site::{Op, Site};

    #[test]
    fn a_set_is_thinned_to_the_latest_accesses() {
        let (mut set, view, site) = (Set::default(), &View::default(), Site::here(Op::Load));
        for (tid, clock) in [(2, 1), (2, 2)].into_iter().chain([(1, 1); 5000]) {
            let by = Accessor { tid, clock, site, view, threads: 3, cluster_width: 1 };
            set.add(Access::new(tid, clock, AccessKind::Read, site), &by);
        }
        assert!(set.accesses.len() <= 1024);
        assert_eq!(Vec::from_iter(set.accesses.iter().filter(|old| old.tid == 2).map(|old| old.clock)), [2]);
    }
}
