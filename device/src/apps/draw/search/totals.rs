//! The units from which the limits of a row are computed. They lie in shared memory, since the passes over a
//! row have no registers for them, and only one thread needs them.

use crate::apps::draw::THREADS;
use crate::arch::shared::Shared;
use crate::primitives::afresh;
use crate::primitives::region::{ReadOnly, Region};
use cluster_topk_abi::params::SearchMemory;
use cluster_topk_abi::sampling::{DrawRule, Mass};

/// Whether this is the block's *accountant*: the thread that keeps the [`Totals`] and computes the limits.
/// Its warp has the fewest logits.
#[inline(always)]
pub(in super::super) fn is_accountant() -> bool {
    afresh::thread_index() == THREADS - 1
}

/// Only the [accountant](is_accountant) uses them.
pub(in super::super) struct Totals(Region<u64>);

impl Totals {
    const SURVIVORS: u32 = 0;
    const VOCABULARY: u32 = 2;

    /// # Safety
    ///
    /// That of [`Memory::new`](super::Memory::new).
    #[inline(always)]
    pub(super) const unsafe fn new() -> Self {
        Self(Region::new(SearchMemory::TOTALS, 4))
    }

    /// The units of the `vocabulary` are 0 unless top-p is a share of them.
    #[inline(always)]
    pub(super) fn begin(&mut self, admitted: Mass, vocabulary: Mass) {
        self.leave(admitted);
        store_mass(self.0.get_mut(), Self::VOCABULARY, vocabulary);
    }

    #[inline(always)]
    pub(super) fn leave(&mut self, survivors: Mass) {
        store_mass(self.0.get_mut(), Self::SURVIVORS, survivors);
    }

    /// The units of the tokens that the filters have left so far.
    #[inline(always)]
    pub(in super::super) fn survivors(&self) -> Mass {
        load_mass(self.0.get(), Self::SURVIVORS)
    }

    /// The limit of top-p. A survivor holds it: the last one, if they all lie within the nucleus of the
    /// vocabulary.
    #[inline(always)]
    pub(in super::super) fn nucleus(&self, rule: DrawRule) -> Mass {
        let (survivors, vocabulary) = (self.survivors(), load_mass(self.0.get(), Self::VOCABULARY));
        let nucleus = rule.nucleus(if vocabulary.0[0] == 0 { survivors } else { vocabulary });
        if survivors.exceeds(nucleus) { nucleus } else { survivors.less_one() }
    }
}

#[inline(always)]
pub(super) fn load_mass(from: ReadOnly<u64>, at: u32) -> Mass {
    Mass([from.load(at), from.load(at + 1)])
}

#[inline(always)]
pub(super) fn store_mass(to: Shared<u64>, at: u32, Mass([high, low]): Mass) {
    to.store(at, high);
    to.store(at + 1, low);
}
