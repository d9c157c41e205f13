//! The choice of the loop that serves a call. A plan makes the same choice, to state the scratch memory.

use crate::call::Call;
use crate::cpu::batch::{LANES, Method, copied_keys};
use crate::cpu::io::eligible::{Eligibility, copy};
use crate::cpu::io::gather;
use crate::cpu::rules::Rules;
use crate::cpu::runtime::prefetch::LINE;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::validate::HostShape;

/// Of a longer segment with a mask no copy is made. Up to here the copy stays in the first two caches, and
/// the other methods are faster on it.
const MAX_COPIED_LEN: usize = 1 << 16;

/// How a thread selects from its segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// From the input to the outputs, a batch of short segments at a time.
    Batches(Method),
    /// From the input to the outputs, one segment at a time.
    RowByRow,
    /// See [`indirect`](super::indirect).
    Indirect(Indirect),
}

/// The steps of [`Path::Indirect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Indirect {
    /// How batches of segments are selected, if they are.
    pub(super) method: Option<Method>,
    /// How many strided segments are [gathered](gather) at once, if they are.
    pub(super) gathered: Option<usize>,
    /// Whether the keys that are selected from lie side by side.
    is_contiguous: bool,
}

impl Path {
    /// The path of a call that `threads` threads share.
    pub(crate) fn of<K: Key>(
        call: &Call<'_, '_, K, HostMemory>,
        shape: &HostShape<'_>,
        eligibility: &Eligibility<'_>,
        rules: Rules,
        threads: usize,
    ) -> Self {
        let is_contiguous = call.element_stride == 1;
        // If all keys are selected in any order, copying them row by row is faster than selecting in batches,
        // unless they are very few.
        let copies_rows = !rules.ordered
            && eligibility.has_all_keys()
            && shape.has_one_k()
            && (16..=shape.max_k).contains(&shape.max_size);
        let method = Method::of::<K>(shape).filter(|_| !copies_rows);
        let is_plain = eligibility.has_all_keys() && call.kth.is_none();
        match method {
            Some(method) if is_contiguous || (is_plain && method == Method::Transposed) => {
                return Self::Batches(method);
            }
            None if is_plain && is_contiguous && !rules.by_index => return Self::RowByRow,
            _ => {}
        }
        let mut indirect = Indirect { method, gathered: None, is_contiguous };
        // Under a sparse mask it is faster to read only the keys that it allows.
        if !is_contiguous && (method.is_some() || !eligibility.is_sparse()) {
            // At least a batch, and otherwise so few that every thread gets some.
            let count = gather::copied_together::<K>(shape).min(shape.num_segments.div_ceil(threads));
            indirect.gathered = Some(count.max(indirect.batch_len()));
            indirect.is_contiguous = true;
        }
        Self::Indirect(indirect)
    }

    /// How batches of segments are selected, if they are.
    pub(super) const fn method(self) -> Option<Method> {
        match self {
            Self::Batches(method) => Some(method),
            Self::RowByRow => None,
            Self::Indirect(indirect) => indirect.method,
        }
    }

    /// A thread should take a multiple of this many segments, so that it loads adjacent ones together.
    pub(super) const fn alignment(self) -> usize {
        match self {
            Self::Batches(_) => LANES,
            Self::RowByRow => 1,
            Self::Indirect(indirect) => indirect.at_once(),
        }
    }

    /// Whether a segment of `len` keys is [streamed](crate::cpu::segment::streamed), and not copied, for the
    /// keys that are excluded.
    pub(super) const fn streams(self, eligibility: &Eligibility<'_>, len: usize) -> bool {
        let is_contiguous =
            matches!(self, Self::Indirect(Indirect { method: None, is_contiguous: true, .. }));
        is_contiguous && eligibility.changes_keys() && len > MAX_COPIED_LEN
    }

    /// An upper bound of the bytes of one thread's copies, for segments of `len` keys.
    pub(super) fn copied_bytes<K>(self, eligibility: &Eligibility<'_>, len: usize) -> u64 {
        let gathered = match self {
            Self::Indirect(Indirect { gathered: Some(count), .. }) => gather::scratch_bytes::<K>(count, len),
            _ => 0,
        };
        gathered
            + match self.method() {
                _ if !eligibility.changes_keys() => 0,
                Some(_) => (copied_keys(len) * size_of::<K>() + LINE) as u64,
                None => copy::scratch_bytes::<K>(if self.streams(eligibility, len) {
                    MAX_COPIED_LEN
                } else {
                    len
                }),
            }
    }
}

impl Indirect {
    /// How many segments are selected at once.
    pub(super) const fn batch_len(self) -> usize {
        if self.method.is_some() { LANES } else { 1 }
    }

    /// How many segments a thread looks up at once.
    pub(super) const fn at_once(self) -> usize {
        match self.gathered {
            Some(count) => count,
            None => self.batch_len(),
        }
    }
}
