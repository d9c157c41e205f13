//! Finds out which blocks of an ordinary launch are running at the same time, so that they can safely wait
//! for each other. This is the occupancy discovery protocol of Sorensen et al., "Portable inter-workgroup
//! barrier synchronisation for GPUs" (OOPSLA 2016).
//!
//! Each block takes a ticket from an atomic counter, and the ticket becomes the block's rank. The roll call
//! ends when all expected blocks have a ticket, or when the first block, which has ticket 0, times out and
//! *closes* the roll call. Blocks that arrive later exit immediately. The blocks that have arrived in time
//! are the *members* of the group. Every member is already running, so a barrier among the members always
//! completes, even if other kernels occupy the remaining SMs.
//!
//! The state is one word of global memory. It starts at zero, and is changed only by atomic additions:
//!
//! | bits | contents |
//! | --- | --- |
//! | 0 to 15 | the number of tickets taken, including those of blocks that arrived too late |
//! | 16 to 30 | the size of the group, which the first block publishes after closing the roll call |
//! | 31 | [`CLOSED`] |

use crate::arch::global::Global;
use crate::arch::shared::Shared;
use crate::arch::{begin_stage, block, cycles, thread};

/// The bit that the first block sets when it times out. Tickets that are taken afterwards are invalid.
const CLOSED: u32 = 1 << 31;
/// The position in the state word at which the size of the group starts. The ticket count is below it.
const SIZE_SHIFT: u32 = 16;
const TICKET_MASK: u32 = (1 << SIZE_SHIFT) - 1;

/// The parameters of a roll call, which forms a group from the blocks that are running at the same time.
#[derive(Clone, Copy, Debug)]
pub struct RollCall {
    /// The number of blocks that were launched for this group: at least 1, and less than 2^15.
    pub expected_blocks: u32,
    /// An estimate of the clock cycles that a single block would need for all of the group's work. The
    /// timeout grows with this estimate.
    pub single_block_cycles: f32,
}

impl RollCall {
    /// Takes part in the roll call whose state is in `state_word`. Returns this block's rank and the size of
    /// the group, or `None` if the block has arrived too late. Thread 0 passes the result to the other
    /// threads through `broadcast_word`.
    ///
    /// # Safety
    ///
    /// * All threads of the block must call this function together, and only once.
    /// * `state_word` must have been zero when the kernel started, and only the expected blocks may use it.
    /// * Nothing else may write `broadcast_word` before the block barrier that follows this call.
    #[inline(always)]
    pub(super) unsafe fn answer(
        self,
        state_word: Global<u32>,
        broadcast_word: Shared<u32>,
    ) -> Option<(u32, u32)> {
        if self.expected_blocks <= 1 {
            return Some((0, 1));
        }
        begin_stage!("roll call");
        if thread::index() == 0 {
            // The ticket is the whole previous state, so it includes `CLOSED` if this block is too late.
            let ticket = state_word.fetch_add_in_grid(0, 1);
            // A block that is too late gets the size 0, which makes this function return `None`.
            let size = if ticket & CLOSED == 0 { self.wait_for_size(state_word, ticket) } else { 0 };
            broadcast_word.store(0, size << SIZE_SHIFT | ticket & TICKET_MASK);
        }
        block::sync();
        let size_and_rank = broadcast_word.load(0);
        let (rank, size) = (size_and_rank & TICKET_MASK, size_and_rank >> SIZE_SHIFT);
        (rank < size).then_some((rank, size))
    }

    /// Waits until the size of the group is known, and returns it. One thread of each block calls this, if
    /// the block took its `ticket` before the roll call was closed. The block with ticket 0 closes the roll
    /// call if it times out.
    #[inline(always)]
    fn wait_for_size(self, state_word: Global<u32>, ticket: u32) -> u32 {
        // Until the roll call is closed, the state is just the number of blocks that are present. This is its
        // value after this block has taken its ticket.
        let mut state = ticket + 1;
        if ticket == 0 {
            let start = cycles();
            state = state_word.wait_until(0, |present| {
                (present == self.expected_blocks)
                    | self.has_waited_enough(cycles().wrapping_sub(start), present)
            });
            if state != self.expected_blocks {
                // Blocks that have arrived since the last poll have a valid ticket too, so the size must
                // come from the same atomic operation that closes the roll call.
                state = state_word.fetch_add_in_grid(0, CLOSED);
                // `state` is now the number of valid tickets. Publish it as the size of the group.
                state_word.add_in_grid(0, state << SIZE_SHIFT);
            }
        } else if state != self.expected_blocks {
            // Wait until all expected blocks have arrived, or until the first block has published a size.
            let size = |state: u32| (state & !CLOSED) >> SIZE_SHIFT;
            state = state_word.wait_until(0, |state| (state == self.expected_blocks) | (size(state) != 0));
            state = if state == self.expected_blocks { state } else { size(state) };
        }
        state
    }

    /// Returns whether the blocks that have arrived, of which there are `present`, should start without the
    /// others. They have waited for `waited` clock cycles.
    ///
    /// The blocks cannot tell whether the other SMs are busy for a moment or until this kernel ends. With a
    /// fixed timeout of a few microseconds, one block could end up doing the work of a hundred, only because
    /// the previous kernel finished slightly late. The timeout therefore includes a quarter of the time that
    /// the missing blocks would save.
    ///
    /// If `single_block_cycles` is accurate, this rule has two consequences. With half of the SMs occupied
    /// throughout, a call with one row takes 2.25 times as long as on an idle GPU. And a call takes at most
    /// about five times as long as it would by waiting for all blocks. The grid sort underestimates
    /// `single_block_cycles`, so for long sorts that factor is about eight.
    #[inline(always)]
    fn has_waited_enough(self, waited: u32, present: u32) -> bool {
        /// About 4 µs. On an idle H200, all blocks of a launch arrive within an eighth of that time.
        const MIN_WAIT_CYCLES: f32 = 8192.0;
        /// The timeout includes this fraction of the time that the missing blocks would save.
        const SAVING_FRACTION: f32 = 0.25;
        let (present, expected) = (present as f32, self.expected_blocks as f32);
        // The missing blocks would save `single_block_cycles × (1 / present − 1 / expected)` cycles. Both
        // sides of the comparison are multiplied by `present × expected`, to avoid the divisions.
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

    /// Runs a roll call of three blocks, in which the last block arrives after the first has polled about
    /// `delay` times. Returns each member's rank and group size, and whether the first block closed the roll
    /// call.
    fn run_with_late_block(delay: u32, seed: u64) -> (Vec<(u32, u32)>, bool) {
        let mut memory = Memory::new();
        let state = memory.add("roll call", Use::Scratch, &[0; 8]);
        let address = memory.address(state);
        let answers = Rc::new(RefCell::new(Vec::new()));
        let kernel_answers = answers.clone();
        let kernel = move || {
            // SAFETY: the buffer has two words, and outlives the launch.
            let words = unsafe { Global::<u32>::new(address, 2) };
            if cluster_topk_emulate::device::block_index() == 2 {
                // Spend time by polling the unused second word. Each poll succeeds at once.
                (0..delay).for_each(|_| _ = words.wait_until(1, |_| true));
            }
            let roll_call = RollCall { expected_blocks: 3, single_block_cycles: 0.0 };
            // SAFETY: each block has one thread and one word of shared memory, and the state starts at zero.
            let answer = unsafe { roll_call.answer(words, Shared::carve(0, 1)) };
            kernel_answers.borrow_mut().extend(answer);
        };
        let launch_config = Launch { blocks: 3, threads: 1, cluster_width: 1, shared_bytes: 16 };
        launch(&mut memory, launch_config, Schedule { mode: Mode::RoundRobin, seed }, kernel).unwrap();
        let final_state = u32::from_le_bytes(memory.bytes(state)[..4].try_into().unwrap());
        let mut answers = answers.take();
        answers.sort_unstable();
        (answers, final_state & CLOSED != 0)
    }

    /// A block is a member if it takes its ticket after the first block's last poll, but before the roll call
    /// is closed.
    #[test]
    fn a_block_that_arrives_while_the_roll_call_closes_is_counted() {
        let mut outcomes = std::collections::BTreeSet::new();
        // The emulator's clock advances by one cycle per poll, so these delays surround the timeout.
        for (delay, seed) in (8180..8200).flat_map(|delay| (0..4).map(move |seed| (delay, seed))) {
            let (answers, was_closed) = run_with_late_block(delay, seed);
            let size = answers.len() as u32;
            assert_eq!(
                answers,
                Vec::from_iter((0..size).map(|rank| (rank, size))),
                "delay {delay}, seed {seed}"
            );
            outcomes.insert((size, was_closed));
        }
        // All three cases occurred: the late block missed the roll call, arrived before the timeout, or
        // arrived between the timeout and the closing.
        assert_eq!(Vec::from_iter(outcomes), [(2, true), (3, false), (3, true)]);
    }

    #[test]
    fn timeout_grows_with_the_number_of_missing_blocks() {
        // 132 blocks would take 10,000 cycles.
        let roll_call = RollCall { expected_blocks: 132, single_block_cycles: 1_320_000.0 };
        let timeout_with =
            |present| (0..).step_by(100).find(|&waited| roll_call.has_waited_enough(waited, present));
        assert_eq!([130, 66, 1].map(timeout_with), [8300, 10_700, 335_700].map(Some));
    }
}
