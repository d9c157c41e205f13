//! Checks that every kind of output works with a mask, on any engine.

use cluster_topk::Mask;
use cluster_topk::env::Engine;
use cluster_topk::memory::HostMemory;
use cluster_topk::prelude::*;

/// Runs a masked call with a `k` per segment, for each kind of output. The calls for keys, for indices and
/// for pairs must select the same items as the call for keys and indices, which other tests
/// [`check`](crate::check) against the oracle.
///
/// # Panics
///
/// Panics if the results differ.
pub fn outputs_agree<E: Engine<HostMemory>>(env: &Env<E>) {
    const MOST: usize = 300;
    let offsets = [0u32, 700, 740, 740, 1000];
    let ks = [MOST as u32, 50, 4, 1];
    let keys: Vec<f32> = (0..1000).map(|i| (i * 7919 % 503) as f32).collect();
    let payloads: Vec<[u16; 3]> = (0..1000).map(|i| [i, i ^ 3, !i]).collect();
    let words: Vec<u32> =
        (0..4 * 700u32.div_ceil(32)).map(|i| i.wrapping_mul(0x9E37_79B9) ^ i << 7).collect();
    macro_rules! run {
        ($entry:ident($($values:expr)?; $(&mut $out:expr),*)) => {
            $entry(
                Segments::ragged(&keys, &offsets).max_length(700),
                $($values,)?
                DeferredSequence::new(&ks).bounds(0..=MOST),
                $(&mut $out),*
            )
            .mask(Mask::rows(&words, 700usize.div_ceil(32)))
            .run(env)
            .expect("it is in order")
        };
    }
    let (mut best, mut places) = (vec![-1.0; 4 * MOST], vec![u32::MAX; 4 * MOST]);
    run!(max_keys_and_indices(; &mut best, &mut places));
    assert!(places.iter().filter(|&&place| place < u32::MAX).count() > 300, "the mask leaves little");

    let mut alone = vec![-1.0; 4 * MOST];
    run!(max_keys(; &mut alone));
    assert_eq!(alone, best);
    let mut indices = vec![-1i64; 4 * MOST];
    run!(max_indices(; &mut indices));
    let expected = places.iter().map(|&place| if place < u32::MAX { place.into() } else { -1 });
    assert!(indices.iter().copied().eq(expected), "{indices:?}");
    let (mut beside, mut carried) = (vec![-1.0; 4 * MOST], vec![[0u16; 3]; 4 * MOST]);
    run!(max_pairs(&payloads; &mut beside, &mut carried));
    assert_eq!(beside, best);
    for (slot, (&place, &payload)) in places.iter().zip(&carried).enumerate() {
        let expected = match place {
            u32::MAX if slot % MOST < ks[slot / MOST] as usize => [u16::MAX; 3],
            u32::MAX => [0; 3],
            _ => payloads[(offsets[slot / MOST] + place) as usize],
        };
        assert_eq!(payload, expected, "element {slot}");
    }
}
