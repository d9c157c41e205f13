//! Transaction barriers in shared memory (`mbarrier`, sm_90 for what is offered here).
//!
//! A barrier counts arrivals and, for bulk copies, bytes; a phase completes when both are in. Phases
//! alternate in parity, the first being 0.

use super::shared::Shared;
#[cfg(feature = "bounded-waits")]
use super::timeout::Timeout;
use core::arch::asm;

/// The most bytes that one phase may expect.
pub const MAX_EXPECTED_BYTES: u32 = (1 << 20) - 1;

/// A transaction barrier: 8 bytes of this block's shared memory.
#[derive(Clone, Copy, Debug)]
pub struct Mbarrier {
    address: u32,
}

impl Mbarrier {
    /// The barrier that is element `index` of `words`. Any thread.
    #[inline(always)]
    pub fn new(words: Shared<u64>, index: u32) -> Self {
        Self { address: words.address(index) }
    }

    #[inline(always)]
    pub(super) fn address(self) -> u32 {
        self.address
    }

    /// Makes the barrier, expecting `arrivals` a phase: PTX `mbarrier.init.shared.b64` (PTX ISA 7.0).
    ///
    /// A barrier of the block follows before other threads use it, and
    /// [`fence::proxy_async`](super::fence::proxy_async) by this thread before a bulk copy completes on
    /// it, whoever starts that.
    ///
    /// # Safety
    ///
    /// One thread calls it; no barrier is in use at that address; `1 <= arrivals < 2^20`.
    #[inline(always)]
    pub unsafe fn init(self, arrivals: u32) {
        asm!("mbarrier.init.shared.b64 [{}], {};", in(reg32) self.address, in(reg32) arrivals,
                 options(nostack, preserves_flags));
    }

    /// Arrives, and makes the phase wait for `bytes` more to be copied: PTX
    /// `mbarrier.arrive.expect_tx.shared.b64` (sm_90, PTX ISA 8.0).
    ///
    /// # Safety
    ///
    /// The barrier is in use, this thread is one of the phase's arrivals, copies that complete on the barrier
    /// bring exactly `bytes` in this phase, and the phase's sum is at most [`MAX_EXPECTED_BYTES`].
    #[inline(always)]
    pub unsafe fn arrive_expect(self, bytes: u32) {
        // SAFETY: `_` discards the state.
        unsafe {
            asm!("mbarrier.arrive.expect_tx.shared.b64 _, [{}], {};", in(reg32) self.address, in(reg32) bytes,
                 options(nostack, preserves_flags));
        }
    }

    /// Arrives: PTX `mbarrier.arrive.shared.b64` (PTX ISA 7.0).
    ///
    /// # Safety
    ///
    /// The barrier is in use and this thread is one of the phase's arrivals.
    #[inline(always)]
    pub unsafe fn arrive(self) {
        // SAFETY: `_` discards the state.
        unsafe {
            asm!("mbarrier.arrive.shared.b64 _, [{}];", in(reg32) self.address, options(nostack, preserves_flags));
        }
    }

    /// Whether the phase of parity `parity` has completed, after waiting for a while if not: PTX
    /// `mbarrier.try_wait.parity.shared.b64` (sm_90, PTX ISA 7.8). Any thread.
    ///
    /// Once it says so, this thread sees what the phase's copies brought and what its arrivals had written.
    ///
    /// # Safety
    ///
    /// The barrier is in use, and the phase asked about is the current one or the one before.
    #[inline(always)]
    pub unsafe fn try_wait(self, parity: u32) -> bool {
        let done: u32;
        asm!("{{",
                 ".reg .pred done;",
                 "mbarrier.try_wait.parity.shared.b64 done, [{}], {};",
                 "selp.u32 {}, 1, 0, done;",
                 "}}",
                 in(reg32) self.address, in(reg32) parity, out(reg32) done, options(nostack, preserves_flags));
        done != 0
    }

    /// Waits until the phase of parity `parity` has completed: [`Self::try_wait`] until it says so.
    ///
    /// With the feature `bounded-waits` it gives up after ten seconds, by PTX `trap`: the launch fails, and
    /// does not hang.
    ///
    /// # Safety
    ///
    /// As for [`Self::try_wait`].
    #[inline(always)]
    pub unsafe fn wait(self, parity: u32) {
        #[cfg(feature = "bounded-waits")]
        let timeout = Timeout::new();
        while !self.try_wait(parity) {
            #[cfg(feature = "bounded-waits")]
            timeout.check();
        }
    }
}
