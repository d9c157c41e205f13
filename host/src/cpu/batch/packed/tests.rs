//! The networks, and keys that have the same prefix. `tests/instruction_sets.rs` covers the key types and the
//! instruction sets. Keys are packed only where the processor has wide registers.

use super::*;
use crate::cpu::batch::BatchShape;
use crate::cpu::ranks::RankOrder;
use crate::cpu::runtime::simd::{SimdRank, has_wide_registers};
use crate::validate::HostSegment;
use fearless_simd::Level;
use rand::prelude::*;

/// A network that sorts all sequences of zeros and ones sorts all sequences (Knuth, vol. 3, §5.3.4).
fn check_networks<S: Simd, const N: usize>(simd: S) {
    let of = |bits: u32| {
        LaneTopN::<S, N>::from_unsorted(
            simd,
            core::array::from_fn(|place| u32x8::splat(simd, bits >> place & 1)),
        )
    };
    let assert_ones = |found: &[u32x8<S>], ones: usize| {
        assert!(found.iter().enumerate().all(|(place, bit)| bit[0] == u32::from(place < ones)), "{found:?}");
    };
    (0..1 << N).for_each(|bits| assert_ones(&of(bits).sorted, bits.count_ones() as usize));
    for (a, b) in (0..=N).flat_map(|a| (0..=N).map(move |b| (a, b))) {
        let mut merged = of((1 << a) - 1);
        merged.merge(&of((1 << b) - 1));
        assert_ones(&[&merged.sorted[..], &[merged.next_largest]].concat(), a + b);
    }
}

#[test]
fn networks_sort_and_merge() {
    fearless_simd::dispatch!(Level::baseline(), simd => {
        check_networks::<_, 4>(simd);
        check_networks::<_, 8>(simd);
        check_networks::<_, 16>(simd);
    });
}

fn make_batch<'b>(keys: &'b [u32], segments: &'b [HostSegment], ties: PreferredTies) -> Batch<'b, u32> {
    let shape = Box::leak(Box::new(BatchShape::from_segments(segments)));
    Batch { keys, segments, stride: 1, shape, order: RankOrder::IDENTITY, ties, uses_prefetcher: false }
}

/// The keys have few prefixes and few values of the low bits, so that many rows have equal keys, and unequal
/// ones with the same prefix.
#[test]
fn an_attempt_fails_only_if_the_prefixes_select_other_keys() {
    if !has_wide_registers() {
        return;
    }
    let mut random = StdRng::seed_from_u64(1);
    // Failures, successes with a corrected order, and successes that read a segment again.
    let mut seen = [0; 3];
    let mut best = BestPackedKeys::default();
    for _ in 0..10_000 {
        let (len, k) = (random.random_range(1..=256), random.random_range(1..=MAX_K));
        let (ties, lane) = (
            *[PreferredTies::First, PreferredTies::Last].choose(&mut random).unwrap(),
            random.random_range(0..SEGMENTS_PER_BATCH),
        );
        let prefixes = random.random_range(1..400);
        let mut keys: Vec<u32> =
            (0..len).map(|_| random.random_range(0..prefixes) << 8 | random.random_range(0..2)).collect();
        // In half of the cases, one lane of the networks has all the best keys.
        if random.random() {
            keys.iter_mut()
                .skip(random.random_range(0..VECTOR_LANES))
                .step_by(VECTOR_LANES)
                .for_each(|key| *key |= 1 << 31);
        }
        keys.resize(256, u32::MAX);
        let mut segments = [HostSegment { start: usize::MAX, len: 0, k }; SEGMENTS_PER_BATCH];
        segments[lane] = HostSegment { start: 0, len, k };
        let best_by = |shift: u32| {
            let mut indices: Vec<usize> = (0..len).map(|step| ties.position_at_step(step, len)).collect();
            indices.sort_by_key(|&index| !keys[index] >> shift);
            indices.truncate(k);
            indices
        };
        let (expected, by_prefix) = (best_by(0), best_by(8));
        let is_same_set = by_prefix.iter().all(|index| expected.contains(index));
        let mut indices = vec![[0; SEGMENTS_PER_BATCH]; k.min(len)];
        let Some(read_again) =
            try_select(make_batch(&keys, &segments[..=lane], ties), &mut best, &mut indices)
        else {
            assert!(!is_same_set, "{keys:?}");
            seen[0] += 1;
            continue;
        };
        assert_eq!(indices.iter().map(|indices| usize::from(indices[lane])).collect::<Vec<_>>(), expected);
        seen[1] += i32::from(by_prefix != expected);
        seen[2] += read_again;
    }
    assert!(seen.iter().all(|&count| count > 100), "{seen:?}");
}

/// Every lane has different prefixes, except that in half of the cases one lane has few. Its dropped bits are
/// all the same, or one of them varies.
fn check_transposed<R: SimdRank>() {
    let mut random = StdRng::seed_from_u64(1);
    let dropped = 8 * size_of::<R>() as u32 - PREFIX_BITS;
    // Failures, successes without equal prefixes among the best keys, and successes with them.
    let mut seen = [0; 3];
    let mut best = BestPackedKeys::default();
    for _ in 0..10_000 {
        let len = random.random_range(2..=64);
        let k = random.random_range(2..=MAX_K.min(len));
        let ties = *[PreferredTies::First, PreferredTies::Last].choose(&mut random).unwrap();
        let mut rows: PerSegment<Vec<u64>> = core::array::from_fn(|lane| {
            let mut row: Vec<u64> = (1..=len as u64).map(|prefix| prefix << dropped | lane as u64).collect();
            row.shuffle(&mut random);
            row
        });
        let row = rows.choose_mut(&mut random).unwrap();
        if random.random() {
            let (prefixes, varying) = (random.random_range(1..200), random.random_range(1..=2));
            let bit = random.random_range(0..dropped);
            row.fill_with(|| {
                random.random_range(0..prefixes) << dropped | random.random_range(0..varying) << bit
            });
        }
        let mut prefixes: Vec<u64> = row.iter().map(|rank| rank >> dropped).chain([0]).collect();
        prefixes.sort_unstable_by(|a, b| b.cmp(a));
        let is_tied = prefixes[..=k].array_windows().any(|[a, b]| a == b);
        let loses_bits = row.iter().any(|rank| (rank ^ row[0]).trailing_zeros() < dropped);
        // The ranks beyond the segments are left from other batches.
        let mut ranks = core::array::from_fn(|index| {
            rows.each_ref().map(|row| row.get(index).map_or(R::ONES, |&rank| R::from_u64(rank)))
        });
        let mut indices = vec![[0; SEGMENTS_PER_BATCH]; k];
        let succeeds = transposed::try_select(&mut ranks, len, ties, &mut best, &mut indices);
        assert_eq!(succeeds, !is_tied || (!loses_bits && prefixes[k - 1] > 0), "{k} of {rows:?}");
        seen[usize::from(succeeds) + usize::from(succeeds && is_tied)] += 1;
        for (lane, row) in rows.iter().enumerate().filter(|_| succeeds) {
            let mut expected: Vec<u16> =
                (0..len).map(|step| ties.position_at_step(step, len) as u16).collect();
            expected.sort_by_key(|&index| !row[usize::from(index)]);
            assert_eq!(
                indices.iter().map(|indices| indices[lane]).collect::<Vec<_>>(),
                expected[..k],
                "{row:?}"
            );
        }
    }
    assert!(seen.iter().all(|&count| count > 100), "{seen:?}");
}

#[test]
fn a_transposed_attempt_fails_only_if_equal_prefixes_may_hide_the_order() {
    if !has_wide_registers() {
        return;
    }
    check_transposed::<u32>();
    check_transposed::<u64>();
}

#[test]
fn batches_are_skipped_after_a_failure() {
    if !has_wide_registers() {
        return;
    }
    let segments = [HostSegment { start: 0, len: 128, k: 8 }; SEGMENTS_PER_BATCH];
    let [small, large]: [Vec<u32>; 2] = [0, 8].map(|shift| (0..128).map(|key| key << shift).collect());
    let mut packed = PackedSelector::default();
    let mut select = |keys| {
        packed.select(make_batch(keys, &segments, PreferredTies::First), &mut [[0; SEGMENTS_PER_BATCH]; 8])
    };
    assert!(!select(&small));
    assert_eq!((0..100).position(|_| select(&large)), Some(SEGMENTS_PER_BATCH));
    // That success pays for the next failure.
    assert!(!select(&small) && select(&large));
}
