//! Transaction barriers in shared memory (PTX `mbarrier`). This module requires sm_90.
//!
//! A barrier counts thread arrivals and the bytes that bulk copies have delivered. A *phase* completes when
//! all expected arrivals and bytes have been counted. The first phase has parity 0, and the parity then
//! alternates.

use super::shared::Shared;
#[cfg(feature = "bounded-waits")]
use super::timeout::Timeout;
use core::arch::asm;

/// The maximum number of bytes that one phase can expect.
pub const MAX_EXPECTED_BYTES: u32 = (1 << 20) - 1;

/// A handle to a transaction barrier, which occupies 8 bytes of this block's shared memory.
#[derive(Clone, Copy, Debug)]
pub struct Mbarrier {
    address: u32,
}

impl Mbarrier {
    /// Returns a handle to the barrier in element `index` of `words`, without initialising the barrier.
    #[inline(always)]
    pub fn new(words: Shared<u64>, index: u32) -> Self {
        Self { address: words.address(index) }
    }

    #[inline(always)]
    pub(super) fn address(self) -> u32 {
        self.address
    }

    /// Initialises the barrier to expect `arrivals` arrivals in each phase (PTX `mbarrier.init.shared.b64`).
    ///
    /// A block barrier must follow this call before other threads use the mbarrier. In addition, this thread
    /// must call [`fence::proxy_async`](super::fence::proxy_async) between this call and the start of any
    /// bulk copy that signals the mbarrier, no matter which thread starts the copy.
    ///
    /// # Safety
    ///
    /// Only one thread may call this function, and no barrier may be in use at this address. `arrivals` must
    /// be at least 1 and less than 2^20.
    #[inline(always)]
    pub unsafe fn init(self, arrivals: u32) {
        asm!("mbarrier.init.shared.b64 [{}], {};", in(reg32) self.address, in(reg32) arrivals,
                 options(nostack, preserves_flags));
    }

    /// Arrives at the barrier, and adds `bytes` to the number of copied bytes that the current phase waits
    /// for (PTX `mbarrier.arrive.expect_tx.shared.b64`; sm_90, PTX ISA 8.0).
    ///
    /// # Safety
    ///
    /// The barrier must be initialised, and this call must be one of the arrivals that the phase expects. The
    /// bulk copies that signal the barrier in this phase must deliver exactly as many bytes as the phase
    /// expects. The phase must not expect more than [`MAX_EXPECTED_BYTES`] in total.
    #[inline(always)]
    pub unsafe fn arrive_expect(self, bytes: u32) {
        // SAFETY: the caller guarantees that the phase expects this arrival. The operand `_` discards the
        // barrier state that the instruction returns.
        unsafe {
            asm!("mbarrier.arrive.expect_tx.shared.b64 _, [{}], {};", in(reg32) self.address, in(reg32) bytes,
                 options(nostack, preserves_flags));
        }
    }

    /// Arrives at the barrier without waiting (PTX `mbarrier.arrive.shared.b64`).
    ///
    /// # Safety
    ///
    /// The barrier must be initialised, and this call must be one of the arrivals that the phase expects.
    #[inline(always)]
    pub unsafe fn arrive(self) {
        // SAFETY: the caller guarantees that the phase expects this arrival. The operand `_` discards the
        // barrier state that the instruction returns.
        unsafe {
            asm!("mbarrier.arrive.shared.b64 _, [{}];", in(reg32) self.address, options(nostack, preserves_flags));
        }
    }

    /// Waits a limited time for the phase with the given parity, and returns whether that phase has completed
    /// (PTX `mbarrier.try_wait.parity.shared.b64`; sm_90, PTX ISA 7.8).
    ///
    /// Once this function has returned `true`, the calling thread sees the data of the phase's bulk copies,
    /// and the writes that the arriving threads made before they arrived.
    ///
    /// # Safety
    ///
    /// The barrier must be initialised, and `parity` must refer to the current phase or the previous one.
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

    /// Waits until the phase with the given parity has completed, by calling [`Self::try_wait`] in a loop.
    ///
    /// On a GPU, the feature `bounded-waits` makes this function trap after ten seconds, so that the launch
    /// fails instead of hanging.
    ///
    /// # Safety
    ///
    /// The conditions of [`Self::try_wait`] apply.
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
