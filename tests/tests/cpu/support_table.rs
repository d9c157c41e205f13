//! Tests that the table of supported calls in `docs/gpu.md` agrees with the code that selects a backend.

use cluster_topk_abi::MAX_SEGMENT_SIZE;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::policy::{ClusterSizing, MAX_FUSED_SORT_ITEMS, SortedBy};
use cluster_topk_abi::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use cluster_topk_abi::selector::{BASELINE_MAX_SEGMENT_SIZE, Backend, BackendOverride, select_backend};
use std::collections::BTreeSet;

const PAGE: &str = include_str!("../../../docs/gpu.md");

/// The architectures that a program can declare.
const ARCHITECTURES: [(u8, u8); 8] = [(8, 0), (8, 6), (8, 7), (8, 9), (9, 0), (10, 0), (10, 3), (12, 0)];
const ORDERINGS: [(&str, OutputOrdering); 3] = [
    ("unsorted", OutputOrdering::Unsorted),
    ("sorted", OutputOrdering::Sorted),
    ("stable-sorted", OutputOrdering::StableSorted),
];
const PAIRS: [(Determinism, TieBreak); 5] = [
    (Determinism::NotGuaranteed, TieBreak::Unspecified),
    (Determinism::RunToRun, TieBreak::Unspecified),
    (Determinism::GpuToGpu, TieBreak::Unspecified),
    (Determinism::GpuToGpu, TieBreak::PreferSmallerIndex),
    (Determinism::GpuToGpu, TieBreak::PreferLargerIndex),
];
/// The longest segments of each row.
const LENGTHS: [(&str, u64); 2] =
    [("up to 16,384 keys", BASELINE_MAX_SEGMENT_SIZE), ("longer, up to 2^31 − 1 keys", MAX_SEGMENT_SIZE)];

/// Who serves a request, in the table's words.
fn answer((major, minor): (u8, u8), length: u64, contract: Contract) -> String {
    match select_backend(ComputeCapability::new(major, minor), length, BackendOverride::Automatic) {
        Err(_) => "no".into(),
        Ok(Backend::Baseline) => "baseline".into(),
        Ok(backend @ (Backend::Cluster | Backend::Grid)) => {
            let name = if backend == Backend::Grid { "grid" } else { "cluster" };
            // Without a workspace the grid gives each segment a block of its own, which exchanges nothing.
            match SortedBy::for_items(contract.is_sorted(), length, ClusterSizing::Searched) {
                SortedBy::SortKernel => {
                    format!("{name}, with a workspace for `k` above {MAX_FUSED_SORT_ITEMS}")
                }
                _ => name.into(),
            }
        }
    }
}

/// The answer for every pair of determinism and tie-break; they agree, or the table has no cell for them.
fn cell(architecture: (u8, u8), length: u64, ordering: OutputOrdering) -> String {
    let answers: BTreeSet<String> = PAIRS
        .iter()
        .map(|&(determinism, tie_break)| {
            answer(architecture, length, Contract { determinism, tie_break, ordering })
        })
        .collect();
    assert_eq!(answers.len(), 1, "{architecture:?}, {length} keys, {ordering:?}: {answers:?}");
    answers.into_iter().next().unwrap_or_default()
}

fn table() -> String {
    let column = |architecture| -> Vec<String> {
        let rows = LENGTHS.iter().flat_map(|&(_, length)| ORDERINGS.map(|(_, ordering)| (length, ordering)));
        rows.map(|(length, ordering)| cell(architecture, length, ordering)).collect()
    };
    // Neighbours of the same answers share a column.
    let mut columns: Vec<(Vec<String>, Vec<String>)> = Vec::new();
    for architecture in ARCHITECTURES {
        let (name, cells) = (format!("sm_{}{}", architecture.0, architecture.1), column(architecture));
        match columns.last_mut() {
            Some((names, last)) if *last == cells => names.push(name),
            _ => columns.push((vec![name], cells)),
        }
    }
    let heads: Vec<String> = columns.iter().map(|(names, _)| names.join(", ")).collect();
    // So do neighbouring orderings share a row.
    let mut rows: Vec<(&str, Vec<&str>, Vec<&str>)> = Vec::new();
    let names = LENGTHS.iter().flat_map(|&(length, _)| ORDERINGS.map(|(ordering, _)| (length, ordering)));
    for (row, (length, ordering)) in names.enumerate() {
        let cells: Vec<&str> = columns.iter().map(|(_, cells)| cells[row].as_str()).collect();
        match rows.last_mut() {
            Some((same, orderings, last)) if *same == length && *last == cells => orderings.push(ordering),
            _ => rows.push((length, vec![ordering], cells)),
        }
    }
    let mut text = format!("| rows | output | {} |\n", heads.join(" | "));
    text += &format!("| --- | --- |{}\n", " --- |".repeat(columns.len()));
    for (length, orderings, cells) in rows {
        let ordering = if orderings.len() == ORDERINGS.len() { "any".into() } else { orderings.join(", ") };
        text += &format!("| {length} | {ordering} | {} |\n", cells.join(" | "));
    }
    text
}

#[test]
fn the_page_says_what_the_selector_answers() {
    let table = table();
    assert!(PAGE.contains(&table), "docs/gpu.md is to contain this table:\n\n{table}");
}

/// A row speaks for every length between the one before and its own.
#[test]
fn rows_cover_all_lengths() {
    let around = |length: u64| [length.saturating_sub(1), length, length + 1];
    let lengths: BTreeSet<u64> = (0..=31).flat_map(|bits| around(1 << bits)).collect();
    for length in lengths {
        let row = LENGTHS.iter().find(|(_, longest)| length <= *longest);
        for architecture in ARCHITECTURES {
            for (_, ordering) in ORDERINGS {
                let expected = row.map_or("no".into(), |(_, longest)| cell(architecture, *longest, ordering));
                // A segment of one key is in order by itself.
                if length > MAX_FUSED_SORT_ITEMS {
                    assert_eq!(cell(architecture, length, ordering), expected, "{length} keys");
                }
            }
        }
    }
}
