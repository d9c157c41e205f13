//! `cp.async`: a copy of 16 bytes owns its destination from its start until its thread waits for it. It lands
//! then, as a store of that thread.

use super::{Machine, Outcome, Space};
use crate::fault::{Fault, Place, Rule};
use crate::shadow::How;
use crate::shared::{COPY_BYTES, Copier};
use std::collections::VecDeque;

/// The copies that a thread has not waited for.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    /// The oldest first.
    copies: VecDeque<Copy>,
    /// The groups that it has committed so far.
    groups: u64,
}

#[derive(Debug)]
struct Copy {
    group: u64,
    to: u32,
    bytes: u128,
}

impl Machine {
    /// `cp.async.cg.shared.global`.
    pub(crate) fn start_copy(&mut self, to: u32, from: u64) -> Outcome<()> {
        let bytes = self.load(Space::Global, from, COPY_BYTES, false)?;
        // It may land at once, so every earlier access must be ordered before its start.
        self.touch(Space::Shared(self.block_of(self.current)), to.into(), COPY_BYTES, How::Write)?;
        let copier = Copier { by: self.current, site: self.me().site };
        self.own_block().shared.set_copier(to, Some(copier));
        let in_flight = &mut self.me().in_flight;
        in_flight.copies.push_back(Copy { group: in_flight.groups, to, bytes });
        Ok(())
    }

    /// `cp.async.commit_group`.
    pub(crate) fn commit_copies(&mut self) {
        self.me().in_flight.groups += 1;
    }

    /// `cp.async.wait_group`. Returns how many copies have landed.
    pub(crate) fn wait_for_copies(&mut self, pending_groups: u32) -> Outcome<usize> {
        let space = Space::Shared(self.block_of(self.current));
        let end = self.me().in_flight.groups.saturating_sub(pending_groups.into());
        let mut landed = 0;
        while let Some(copy) = self.me().in_flight.copies.pop_front_if(|copy| copy.group < end) {
            self.own_block().shared.set_copier(copy.to, None);
            self.store(space, copy.to.into(), COPY_BYTES, copy.bytes)?;
            landed += 1;
        }
        Ok(landed)
    }

    /// The current thread exits. No other can wait for its copies, which might then land in the memory of the
    /// next block.
    pub(super) fn check_copies_landed(&mut self) -> Outcome<()> {
        let Some(&Copy { to, .. }) = self.me().in_flight.copies.front() else { return Ok(()) };
        let place = Place::Shared { block: self.block_of(self.current), offset: to };
        let mut fault = self.fault_at(Rule::CopyInFlight, place, "it exits, and has not waited for a copy");
        let copier = self.own_block().shared.copier(to, COPY_BYTES);
        fault.other = copier.map(|copier| (self.name(copier.by), copier.site));
        Err(fault)
    }

    /// The fault of an access to `place`, where a copy is in flight.
    #[cold]
    pub(super) fn copy_not_complete(&self, place: Place, copier: Copier) -> Box<Fault> {
        let mut fault = self.fault_at(Rule::CopyNotComplete, place, "a copy into it has not been waited for");
        fault.other = Some((self.name(copier.by), copier.site));
        fault
    }
}
