//! Tests the output order for short segments, which the CPU engine processes in batches.

use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use cluster_topk::{Env, Segments, max_indices};

/// Long rows come first and leave large ranks in the scratch memory. The short ones that follow must also
/// select keys of rank zero.
#[test]
fn items_are_in_the_order_of_the_contract() {
    const K: usize = 9;
    for longest in [40, 300, 1100] {
        let mut offsets = vec![0u32];
        (0..35).for_each(|row| offsets.push(offsets[row] + if row <= 16 { longest } else { 10 }));
        let keys: Vec<u32> = (0..offsets[35]).map(|i| i * i % 11 % 3).collect();
        for (tie_break, mirror) in
            [(TieBreak::PreferSmallerIndex, 0), (TieBreak::PreferLargerIndex, u32::MAX)]
        {
            for ordering in [OutputOrdering::StableSorted, OutputOrdering::SortedByIndex] {
                let contract = Contract { determinism: Determinism::GpuToGpu, tie_break, ordering };
                let env = Env::cpu().require_contract(contract).expect("it is legal");
                let mut found = [0u32; 35 * K];
                max_indices(Segments::ragged(&keys, &offsets), K, &mut found)
                    .run(&env)
                    .expect("it is served");
                for (&[start, end], found) in offsets.array_windows().zip(found.chunks(K)) {
                    let descending = |index: u32| !keys[(start + index) as usize];
                    let mut expected: Vec<u32> = (0..end - start).collect();
                    expected.sort_by_key(|&index| (descending(index), index ^ mirror));
                    expected.truncate(K);
                    expected.sort_unstable();
                    if ordering == OutputOrdering::StableSorted {
                        expected.sort_by_key(|&index| descending(index));
                    }
                    assert_eq!(found, expected, "{start}..{end}, {contract:?}");
                }
            }
        }
    }
}
