//! The calls that tests of masks and other options make, on any engine.

use cluster_topk::Mask;
use cluster_topk::env::Engine;
use cluster_topk::memory::HostMemory;
use cluster_topk::prelude::*;

/// Makes the call of a case: `$keys`, `$begins`, `$ends`, `$ks` and `$mask` are buffers with what it holds,
/// the others are outputs. `$then` is what is done with the request, which must run it. The other buffers are
/// made [beside](super::Neighbour) the keys, and the outputs among them are checked here.
#[macro_export]
macro_rules! eligible_request {
    ($case:expr, ($keys:expr, $begins:expr, $ends:expr, $ks:expr, $mask:expr), ($keys_out:expr, $indices_out:expr), ($kth:expr, $better:expr, $ties:expr), $request:ident => $then:expr) => {{
        use cluster_topk::args::{Argument, Deferred, DeferredSequence};
        use cluster_topk::{Mask, PageTable, Segments, max_keys_and_indices, min_keys_and_indices};
        use $crate::eligible::{Neighbour, UNTOUCHED};
        let case = $case;
        // The three forms have different types until they are lowered.
        let k = match case.ks.len() {
            1 => Deferred::new($ks).bounds(0..=case.k).lower(),
            2.. => DeferredSequence::new($ks).bounds(0..=case.k).lower(),
            0 => case.k.lower(),
        };
        let lengths: Vec<u32> = case.begins.iter().zip(&case.ends).map(|(begin, end)| end - begin).collect();
        let (sizes, starts) =
            ($keys.copied(&lengths), case.starts.as_ref().map(|starts| $keys.copied(starts)));
        let mask_rows = case.mask_rows.as_ref().map(|rows| $keys.copied(rows));
        let pages = case.pages.as_ref().map(|pages| {
            (pages, $keys.copied(&pages.entries()), pages.row_map.as_ref().map(|map| $keys.copied(map)))
        });
        let [mut raw, mut counts] =
            [case.slots(), lengths.len()].map(|len| $keys.copied(&vec![UNTOUCHED; len]));
        macro_rules! request {
            ($segments:expr) => {{
                let segments = $segments.element_stride(case.stride);
                let mut $request = match case.direction {
                    $crate::request::Direction::Largest => {
                        max_keys_and_indices(segments, k, $keys_out, $indices_out)
                    }
                    $crate::request::Direction::Smallest => {
                        min_keys_and_indices(segments, k, $keys_out, $indices_out)
                    }
                }
                .output_pitch(case.pitch)
                .keys_pitch(case.keys_pitch)
                .always_first(case.first)
                .always_last(case.last)
                .nan_order(case.nans);
                if case.mask.is_some() {
                    let mask =
                        if case.each { Mask::rows($mask, case.mask_pitch) } else { Mask::shared($mask) };
                    $request = $request.mask(mask_rows.as_ref().map_or(mask, |rows| mask.row_map(rows)));
                }
                if let Some((pages, entries, row_map)) = &pages {
                    let table = PageTable::rows(entries, pages.pitch);
                    let table = row_map.as_ref().map_or(table, |map| table.row_map(map));
                    $request = $request.paged(table, pages.page_size);
                }
                if case.skips_negative_infinity {
                    $request = $request.skip_negative_infinity();
                }
                if case.by_magnitude {
                    $request = $request.by_magnitude();
                }
                if case.fills_to_pitch {
                    $request = $request.fill_to_pitch();
                }
                if case.tells_raw_indices {
                    $request = $request.raw_indices(&mut raw);
                }
                if case.tells_item_counts {
                    $request = $request.item_counts(&mut counts);
                }
                if case.tells_kth {
                    $request = $request.kth_keys($kth).better_counts($better);
                }
                if case.tells_kth && case.tells_ties {
                    $request = $request.tie_counts($ties);
                }
                if let Some(offset) = case.offset {
                    $request = $request.index_offsets(offset);
                }
                if let Some((key, index)) = case.fill {
                    $request = $request.fill_with(key, index);
                }
                $then
            }};
        }
        match case.form {
            $crate::eligible::Form::Rows => {
                let size = if !case.states_bound && lengths.iter().all(|&length| length == lengths[0]) {
                    lengths[0].lower()
                } else {
                    DeferredSequence::new(&sizes).bounds(0..=case.row).lower()
                };
                let rows = Segments::rows($keys, lengths.len(), size).pitch(case.row * case.stride);
                request!(starts.as_ref().map_or(rows, |starts| rows.starts(starts)))
            }
            $crate::eligible::Form::Axis => {
                let shape = [case.begins.len() / case.inner, case.ends[0] as usize, case.inner];
                request!(Segments::axis($keys, shape))
            }
            form => {
                let segments = match form {
                    $crate::eligible::Form::Ragged => Segments::ragged($keys, $begins),
                    _ => Segments::windows($keys, $begins, $ends),
                };
                request!(if case.states_bound { segments.max_length(case.row) } else { segments })
            }
        }
        case.check_beside(&$keys.read($indices_out), &$keys.read(&raw), &$keys.read(&counts));
    }};
}

/// Keys alone, indices alone and payloads under a mask, with a `k` for each segment: the same items as keys
/// with indices, which [`Case::check`](super::Case::check) holds against a full sort.
///
/// # Panics
///
/// If they differ.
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
        let expected =
            if place < u32::MAX { payloads[(offsets[slot / MOST] + place) as usize] } else { [0; 3] };
        assert_eq!(payload, expected, "element {slot}");
    }
}
