//! The kinds of wrong result, and how they are reported.

use crate::request::Request;
use crate::runner::Slot;

/// The ways in which a result can be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A slot that must be left alone was written.
    Canary,
    /// A slot after the items of a short row does not hold the fill value.
    Fill,
    /// An index is outside its segment.
    IndexRange,
    /// An index was written twice.
    Duplicate,
    /// A key or value does not match its index, or does not belong to any item of the segment.
    Item,
    /// The items that `always_first` and `always_last` force into the result are missing or misplaced.
    Always,
    /// An item was selected although the mask or another option excludes it.
    Ineligible,
    /// The selected keys are not the `k` best keys.
    Multiset,
    /// The keys are right, but the ties were not chosen as the tie-break requires.
    Tie,
    /// The items are right, but their order is wrong.
    Order,
    /// The k-th key output does not tie with the worst of the `k` best keys.
    KthKey,
    /// The count of items, of better keys or of ties is wrong.
    Count,
    /// A raw index does not match its item, or was written to a slot without an item.
    RawIndex,
    /// An input was written.
    InputChanged,
}

/// A report of a wrong result: what is wrong, where, and for which request.
#[derive(Clone, Debug)]
pub struct Mismatch {
    /// The kind of fault.
    pub fault: Fault,
    /// The index of the segment.
    pub segment: usize,
    /// The slot. It counts from the start of the output for canaries, fills and raw indices, and from the
    /// start of the segment's output row otherwise.
    pub slot: usize,
    /// A description of what was found.
    pub detail: String,
    /// The request as text, including its seed.
    pub request: String,
}

impl core::fmt::Display for Mismatch {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let Self { fault, segment, slot, detail, request } = self;
        write!(f, "{fault:?} in segment {segment}, slot {slot}: {detail}\n  {request}")
    }
}

/// A position in the outputs of a request, for reporting a fault.
#[derive(Clone, Copy)]
pub(super) struct At<'a> {
    pub(super) request: &'a Request,
    pub(super) segment: usize,
    pub(super) slot: usize,
}

impl At<'_> {
    /// Returns a report of `fault` at this position.
    pub(super) fn fault(self, fault: Fault, detail: String) -> Mismatch {
        let mut request = format!("{:?}", self.request);
        if request.len() > 1500 {
            request.truncate(request.floor_char_boundary(1500));
            request.push('…');
        }
        Mismatch { fault, segment: self.segment, slot: self.slot, detail, request }
    }

    /// Reports `fault` at this position unless `given` equals `wanted`.
    pub(super) fn same(self, fault: Fault, wanted: Slot, given: Slot) -> Result<(), Mismatch> {
        if wanted == given {
            return Ok(());
        }
        let show = |s: Slot| format!("key {:#x} value {:#x} index {}", s.key, s.value, s.index);
        Err(self.fault(fault, format!("{}, expected {}", show(given), show(wanted))))
    }
}
