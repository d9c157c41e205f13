//! The optional outputs of a call: k-th keys, counts and raw indices.

use crate::key::TestKey;
use crate::layout::{UNTOUCHED, canary};
use crate::request::Request;

/// The optional outputs, each of which is present only if the request asks for it. `Keys` is a buffer of
/// keys, and `Numbers` is a buffer of `u32`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of the library")]
pub struct Extra<Keys, Numbers> {
    pub kth_keys: Option<Keys>,
    pub better_counts: Option<Numbers>,
    pub tie_counts: Option<Numbers>,
    pub item_counts: Option<Numbers>,
    pub raw_indices: Option<Numbers>,
}

impl<Keys, Numbers> Extra<Keys, Numbers> {
    /// No optional outputs.
    pub const NONE: Self =
        Self { kth_keys: None, better_counts: None, tie_counts: None, item_counts: None, raw_indices: None };

    /// Converts each output that is present to another type of buffer.
    pub(super) fn map<'a, K, N>(
        &'a mut self,
        keys: impl Fn(&'a mut Keys) -> K,
        numbers: impl Fn(&'a mut Numbers) -> N,
    ) -> Extra<K, N> {
        Extra {
            kth_keys: self.kth_keys.as_mut().map(keys),
            better_counts: self.better_counts.as_mut().map(&numbers),
            tie_counts: self.tie_counts.as_mut().map(&numbers),
            item_counts: self.item_counts.as_mut().map(&numbers),
            raw_indices: self.raw_indices.as_mut().map(&numbers),
        }
    }
}

impl<K: TestKey> Extra<Vec<K>, Vec<u32>> {
    /// Returns the optional outputs of `request`, filled with canaries. `len` is the length of the main
    /// outputs.
    pub(super) fn canaries(request: &Request, len: usize) -> Self {
        let options = &request.options;
        let segments = request.form.count();
        let canaries = |len| (0..len).map(|slot| canary::<K>(request.seed, slot));
        let counts = || vec![UNTOUCHED; segments];
        Self {
            kth_keys: options.writes_kth_keys.then(|| canaries(segments).map(|(key, ..)| key).collect()),
            better_counts: options.writes_kth_keys.then(counts),
            tie_counts: options.writes_tie_counts.then(counts),
            item_counts: options.writes_item_counts.then(counts),
            raw_indices: options
                .writes_raw_indices
                .then(|| canaries(len).map(|(.., index)| index as u32).collect()),
        }
    }
}
