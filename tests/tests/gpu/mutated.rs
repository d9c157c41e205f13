//! Chooses the kernels whose barriers [`hostile`](super::hostile) removes: one instance of each kernel that
//! has barriers.

use std::collections::BTreeMap;

/// The synchronisation sites of every kernel. `cargo xtask device check` keeps it true to the modules.
const SITES: &str = include_str!("../../../device/expected-barriers.toml");

/// What the instances of a kernel have in common: their name without the width of a key and the sizes.
/// That is `block` for `block_32x2048_t256`. A kernel `_by_length` only chooses between two instances.
fn kernel_of(entry: &str) -> Vec<&str> {
    let is_size =
        |word: &str| word.trim_start_matches(['t', 'k']).starts_with(|first: char| first.is_ascii_digit());
    entry.trim_end_matches("_by_length").split('_').filter(|word| !is_size(word)).collect()
}

/// The entry points that have a site.
fn entries_with_sites() -> impl Iterator<Item = &'static str> {
    SITES.split("\n[").skip(1).filter_map(|table| {
        let (head, sites) = table.split_once(']')?;
        let (_target, entry) = head.split_once('.')?;
        sites.contains('=').then_some(entry)
    })
}

/// Returns one entry point for each kernel: the one that the text `recorded` names, or else the first one for
/// 32-bit keys.
pub(crate) fn instances(recorded: &str) -> Vec<&'static str> {
    let mut chosen = BTreeMap::new();
    for entry in entries_with_sites() {
        if recorded.split_whitespace().any(|word| word == entry) {
            chosen.insert(kernel_of(entry), entry);
        } else if entry.split(['_', 'x']).any(|word| word == "32") {
            chosen.entry(kernel_of(entry)).or_insert(entry);
        }
    }
    chosen.into_values().collect()
}
