//! Atomic loads, stores and read-modify-write operations.

use super::access::key;
use super::{BlockState, Machine, Outcome, Space};
use crate::launch::Mutation;
use crate::shadow::{AccessKind, Scope};
use crate::shared::value;

impl Machine {
    /// Performs an atomic operation of `len` bytes, and returns the old value.
    ///
    /// `new` maps the old value to the value to write, or to `None` for a load. `reads` is false for a store.
    /// `acquires` and `releases` give the memory order.
    pub(crate) fn atomic(
        &mut self,
        space: Space,
        address: u64,
        len: u32,
        scope: Scope,
        acquires: bool,
        releases: bool,
        new: impl FnOnce(u64) -> Option<u64>,
        reads: bool,
    ) -> Outcome<u64> {
        let scope = self.weakened(scope);
        let old = if !address.is_multiple_of(len.into()) { 0 } else { self.peek(space, address, len) };
        let new = new(old);
        let how = if new.is_some() { AccessKind::Atomic(scope) } else { AccessKind::AtomicRead(scope) };
        if matches!(how, AccessKind::Atomic(_)) && !reads {
            self.mark_stored(space, address, len);
        }
        self.check_access(space, address, len, how)?;
        let key = key(space, address);
        if reads {
            self.record_atomic_read(key, scope, acquires);
        }
        match new {
            Some(new) => {
                self.record_atomic_write(key, scope, releases, reads);
                self.slice(space, address, len).copy_from_slice(&new.to_le_bytes()[..len as usize]);
                self.record_poll(reads && new == old);
                if new != old {
                    self.record_progress();
                }
            }
            None => self.record_poll(true),
        }
        Ok(old)
    }

    /// The value at an address if one is there.
    fn peek(&mut self, space: Space, address: u64, len: u32) -> u64 {
        let end = address + u64::from(len);
        match space {
            Space::Shared(block) => match &self.slots[block as usize] {
                BlockState::Running(running) if end <= running.shared.bytes.len() as u64 => {
                    value(&running.shared.bytes[address as usize..end as usize]) as u64
                }
                _ => 0,
            },
            Space::Global => match self.memory.find(address) {
                Some((found, offset)) if offset + len as usize <= found.bytes.len() => {
                    value(&found.bytes[offset..offset + len as usize]) as u64
                }
                _ => 0,
            },
        }
    }

    /// An atomic store initialises.
    fn mark_stored(&mut self, space: Space, address: u64, len: u32) {
        if let Space::Shared(block) = space
            && let BlockState::Running(running) = &mut self.slots[block as usize]
            && let Some(bytes) =
                running.shared.initialised.get_mut(address as usize..address as usize + len as usize)
        {
            bytes.fill(true);
        }
    }

    /// The scope that a mutation leaves of `scope`.
    fn weakened(&mut self, scope: Scope) -> Scope {
        let site = self.current_thread().site;
        let call = (site.op, std::ptr::from_ref(site.at).addr(), site.line);
        if scope != Scope::Block && !self.seen.contains(&call) {
            self.seen.push(call);
            self.report.scoped.insert(site);
        }
        if self.options.mutation == Some(Mutation::Weaken(site)) { Scope::Block } else { scope }
    }
}
