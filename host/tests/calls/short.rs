//! Compares the CPU engine's methods for short segments with a sort.

use cluster_topk::requirement::{Contract, Determinism, OutputOrdering, TieBreak};
use cluster_topk::{Env, max_indices};

/// All lengths up to some blocks, and keys with and without ties: up to 200 equal ones, which do not fit.
/// So every way of selecting from short segments is taken.
#[test]
fn the_best_are_found_in_order() {
    for (len, distinct) in (1..=200).flat_map(|len| [1, 3, 40, 251].map(|distinct| (len, distinct))) {
        let keys: Vec<f32> = (0..len).map(|i| ((i * i + 7 * i) % distinct) as f32 - 20.0).collect();
        for (k, tie_break) in [1, 2, 7, 16, 17, 64].into_iter().flat_map(|k| TieBreak::ALL.map(|t| (k, t))) {
            let contract = Contract {
                determinism: Determinism::GpuToGpu,
                tie_break,
                ordering: OutputOrdering::StableSorted,
            };
            let env = Env::cpu().require_contract(contract).expect("it is legal");
            let mut found = vec![0u32; k.min(len)];
            max_indices(&keys, k, &mut found).without_fill().run(&env).expect("it is in order");

            let mut expected: Vec<u32> = (0..len as u32).collect();
            let key = |i: u32| keys[i as usize];
            expected.sort_by(|&a, &b| {
                let by_index = if tie_break == TieBreak::PreferLargerIndex { b.cmp(&a) } else { a.cmp(&b) };
                key(b).total_cmp(&key(a)).then(by_index)
            });
            expected.truncate(k);
            expected.sort_by(|&a, &b| key(b).total_cmp(&key(a)).then(a.cmp(&b)));
            assert_eq!(found, expected, "{k} of {len} with {distinct} distinct keys, {tie_break}");
        }
    }
}
