//! Finds out which blocks of an ordinary launch are running at the same time, so that they can wait for each
//! other. This is the occupancy discovery protocol of Sorensen et al., "Portable inter-workgroup barrier
//! synchronisation for GPUs" (OOPSLA 2016).
//!
//! Each block takes a ticket, which becomes its rank. The roll call ends when all expected blocks have a ticket,
//! or when the first block has waited long enough and closes it. Blocks that arrive after that exit. A block with a
//! ticket is resident, so a barrier among the members ends whatever other kernels hold the remaining SMs.
//!
//! The state is one word, which starts at zero and is only added to:
//!
//! | bits | contents |
//! | --- | --- |
//! | 0 to 15 | the tickets taken, including those of late blocks |
//! | 16 to 30 | the size of the group, once the first block has closed the roll call and counted |
//! | 31 | [`CLOSED`] |

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, block, cycles, thread};

const CLOSED: u32 = 1 << 31;
const SIZE_SHIFT: u32 = 16;
const TICKET_MASK: u32 = (1 << SIZE_SHIFT) - 1;

/// The blocks that a group hopes for, and the work that they would share.
#[derive(Clone, Copy, Debug)]
pub struct RollCall {
    /// The blocks that the launch has for this group: at least 1, and below 2^15.
    pub expected_blocks: u32,
    /// About how many clock cycles one block would need for all of the work.
    pub single_block_cycles: f32,
}

impl RollCall {
    /// Answers the roll call in `word`. Returns this block's rank and the size of its group, or `None` if it is
    /// too late. The answer reaches the other threads through `message`.
    ///
    /// # Safety
    ///
    /// All threads of the block call it together, once. `word` was zero when the kernel started, and only the
    /// expected blocks use it. Nothing else writes `message` before the next barrier of the block.
    #[inline(always)]
    pub(super) unsafe fn answer(self, word: Global<u32>, message: Shared<u32>) -> Option<(u32, u32)> {
        if self.expected_blocks <= 1 {
            return Some((0, 1));
        }
        begin_stage!("roll call");
        if thread::index() == 0 {
            let ticket = word.fetch_add_in_grid(0, 1);
            let size = if ticket & CLOSED == 0 { self.wait_for_size(word, ticket) } else { 0 };
            message.store(0, size << SIZE_SHIFT | ticket & TICKET_MASK);
        }
        block::sync();
        let answer = message.load(0);
        let (rank, size) = (answer & TICKET_MASK, answer >> SIZE_SHIFT);
        (rank < size).then_some((rank, size))
    }

    /// Waits until the size of the group is known. One thread of each block that was in time.
    #[inline(always)]
    fn wait_for_size(self, word: Global<u32>, ticket: u32) -> u32 {
        let mut state = ticket + 1;
        if ticket == 0 {
            let start = cycles();
            state = word.wait_until(0, |present| {
                (present == self.expected_blocks)
                    | self.has_waited_enough(cycles().wrapping_sub(start), present)
            });
            if state != self.expected_blocks {
                // Blocks that have arrived since the last load have a valid ticket, and must be counted.
                state = word.fetch_add_in_grid(0, CLOSED);
                word.add_in_grid(0, state << SIZE_SHIFT);
            }
        } else if state != self.expected_blocks {
            let size = |state: u32| (state & !CLOSED) >> SIZE_SHIFT;
            state = word.wait_until(0, |state| (state == self.expected_blocks) | (size(state) != 0));
            state = if state == self.expected_blocks { state } else { size(state) };
        }
        state
    }

    /// Whether the blocks that are `present` should start, after they have `waited` so many cycles.
    ///
    /// They cannot tell whether the other SMs are held for a moment or until this kernel ends. A fixed timeout of
    /// a few microseconds would let one block do the work of a hundred, only because the kernel before it was a
    /// little late. So the wait grows with what starting now would cost: it is a quarter of the time that the
    /// missing blocks would save. With half of the SMs held for good, one row then takes 2.25 times as long as on an
    /// idle GPU. And a call never takes much more than five times as long as it would by waiting for all.
    #[inline(always)]
    fn has_waited_enough(self, waited: u32, present: u32) -> bool {
        /// About 4 µs. On an idle H200 all blocks of a launch arrive within an eighth of that.
        const MIN_WAIT_CYCLES: f32 = 8192.0;
        const SAVING_FRACTION: f32 = 0.25;
        let (present, expected) = (present as f32, self.expected_blocks as f32);
        // The saving is `single_block_cycles × (1 / present − 1 / expected)`. Products avoid the divisions.
        (waited as f32 - MIN_WAIT_CYCLES) * present * expected
            >= SAVING_FRACTION * self.single_block_cycles * (expected - present)
    }
}

#[cfg(test)]
mod tests {
    extern crate std;

    use super::*;
    use cluster_topk_emulate::{Launch, Memory, Mode, Schedule, Use, launch};
    use core::cell::RefCell;
    use std::rc::Rc;
    use std::vec::Vec;

    /// Runs a roll call of three blocks, of which the last arrives after about `delay` polls of the first. Returns the
    /// ranks and group sizes of the members, and whether the first block had to close the roll call.
    fn with_a_late_block(delay: u32, seed: u64) -> (Vec<(u32, u32)>, bool) {
        let mut memory = Memory::new();
        let state = memory.add("roll call", Use::Scratch, &[0; 8]);
        let address = memory.address(state);
        let answers = Rc::new(RefCell::new(Vec::new()));
        let recorded = answers.clone();
        let kernel = move || {
            // SAFETY: the buffer has two words, and outlives the launch.
            let words = unsafe { Global::<u32>::new(address, 2) };
            if cluster_topk_emulate::device::block_index() == 2 {
                (0..delay).for_each(|_| _ = words.wait_until(1, |_| true));
            }
            let call = RollCall { expected_blocks: 3, single_block_cycles: 0.0 };
            // SAFETY: each block has one thread and one word of shared memory, and the state starts at zero.
            let answer = unsafe { call.answer(words, Shared::carve(0, 1)) };
            recorded.borrow_mut().extend(answer);
        };
        let shape = Launch { blocks: 3, threads: 1, cluster_width: 1, shared_bytes: 16 };
        launch(&mut memory, shape, Schedule { mode: Mode::RoundRobin, seed }, kernel).unwrap();
        let word = u32::from_le_bytes(memory.bytes(state)[..4].try_into().unwrap());
        let mut answers = answers.take();
        answers.sort_unstable();
        (answers, word & CLOSED != 0)
    }

    /// A block that takes its ticket after the first block's last poll, but before the roll call is closed, is a member.
    #[test]
    fn a_block_that_arrives_while_the_roll_call_closes_is_counted() {
        let mut outcomes = std::collections::BTreeSet::new();
        // The emulator's clock advances by one cycle per poll, so these delays surround the timeout.
        for (delay, seed) in (8180..8200).flat_map(|delay| (0..4).map(move |seed| (delay, seed))) {
            let (answers, was_closed) = with_a_late_block(delay, seed);
            let size = answers.len() as u32;
            assert_eq!(
                answers,
                Vec::from_iter((0..size).map(|rank| (rank, size))),
                "delay {delay}, seed {seed}"
            );
            outcomes.insert((size, was_closed));
        }
        // The late block was too late, in time, and just in time.
        assert_eq!(Vec::from_iter(outcomes), [(2, true), (3, false), (3, true)]);
    }

    #[test]
    fn the_wait_grows_with_what_the_missing_blocks_would_save() {
        // 132 blocks would take 10,000 cycles.
        let call = RollCall { expected_blocks: 132, single_block_cycles: 1_320_000.0 };
        let wait = |present| (0..).step_by(100).find(|&waited| call.has_waited_enough(waited, present));
        assert_eq!([130, 66, 1].map(wait), [8300, 10_700, 335_700].map(Some));
    }
}
