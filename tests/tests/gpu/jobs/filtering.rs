//! Tests `filter_logits` against the reference, and bit for bit against the CPU engine.

use super::sampling::all_filters;
use super::{captured, download, env, upload};
use crate::harness::Tests;
use crate::hostile::changing;
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::prelude::*;
use cluster_topk::sampling::{filter_logits, filter_logits_in_place};
use cluster_topk::{BufferName, Error, Gpu, Logit, Mask};
use cluster_topk_tests::sampling;
use half::{bf16, f16};
use std::assert_matches;
use std::ops::Range;

/// Of rows for a team, and of rows that are too long for one.
const LENGTHS: [usize; 2] = [2, 8200];

pub(super) fn add(tests: &mut Tests) {
    tests.add("small::filters", |device| filters(device.runner.gpu()));
    tests.add("small::many_filters", |device| random_filters(device.runner.gpu(), 3..21)).long();
    tests.add("small::filters_with_a_row_map", |device| {
        LENGTHS.into_iter().for_each(|length| filters_with_a_row_map(device.runner.gpu(), length));
    });
    tests.add("small::filters_in_a_graph", |device| {
        LENGTHS.into_iter().for_each(|length| filters_in_a_graph(device.runner.gpu(), length));
    });
}

/// Checks the filtering of one random case. The seed also chooses the logit type, and whether ties are kept.
pub(crate) fn filter(gpu: &Gpu, seed: u64, (rows, length, k): (usize, usize, usize)) {
    let (case, keeps_ties) = (sampling::Case::random(seed, rows, length, k), seed.is_multiple_of(2));
    match seed % 3 {
        0 => check_filter(gpu, &case.spread(), |logit| logit, keeps_ties),
        1 => check_filter(gpu, &case, f16::from_f32, keeps_ties),
        _ => check_filter(gpu, &case, bf16::from_f32, keeps_ties),
    }
}

fn random_filters(gpu: &Gpu, seeds: Range<u64>) {
    // A `k` that the threads' best logits bound, and others; one tile, and several. Teams take the rows of up
    // to 4,096 logits.
    let shapes = [
        (4, 40, 40),
        (4, 1500, 50),
        (3, 9000, 1023),
        (3, 5000, 5000),
        (2, 5, 0),
        (4, 4200, 50),
        (2, 4200, 0),
    ];
    seeds.for_each(|seed| filter(gpu, seed, shapes[seed as usize % shapes.len()]));
}

fn filters(gpu: &Gpu) {
    random_filters(gpu, 0..3);
    // Top-p ends among the ties of the k-th; top-k among logits that are too low to have a weight; exactly
    // `k` logits are within the bound.
    let mut case = sampling::Case { ks: vec![300, 300, 300, 4], ..all_filters(4, 4200) };
    (case.top_ps, case.temperatures[2]) = (vec![0.95, 1.0, 1.0, 1.0], 1e-3);
    case.logits[3 * 4201..][..4].fill(9.0);
    for keeps_ties in [false, true] {
        check_filter(gpu, &case, |logit| logit, keeps_ties);
    }
}

/// Sets the gap after each row to 99, which is what the gaps of a filter's output buffer hold.
pub(super) fn with_gaps(mut case: sampling::Case) -> sampling::Case {
    case.logits.iter_mut().skip(case.length).step_by(case.length + 1).for_each(|gap| *gap = 99.0);
    case
}

/// Checks that the GPU filters `case` like the CPU engine and the reference, with and without its mask, and
/// both in place and into a copy.
pub(super) fn check_filter<K: Logit + DeviceRepr + Default + PartialEq>(
    gpu: &Gpu,
    case: &sampling::Case,
    convert: fn(f32) -> K,
    keeps_ties: bool,
) {
    for case in with_gaps(case.clone()).without_and_with_mask() {
        let expected = case.filtered_on_cpu(convert, keeps_ties);
        case.check_filtered(&expected, keeps_ties);
        for is_in_place in [false, true] {
            assert!(filtered(gpu, &case, convert, keeps_ties, is_in_place) == expected, "other survivors");
        }
    }
}

/// Filters `case` on the GPU, and returns the bits of the result, including the gaps between rows.
pub(super) fn filtered<K: Logit + DeviceRepr + Default + PartialEq>(
    gpu: &Gpu,
    case: &sampling::Case,
    convert: fn(f32) -> K,
    keeps_ties: bool,
    is_in_place: bool,
) -> Vec<u32> {
    let (host, pitch) = (Vec::from_iter(case.logits.iter().copied().map(convert)), case.length + 1);
    let (mut logits, mut copy) = (upload(gpu, &host), upload(gpu, &vec![convert(99.0); host.len()]));
    let [temperatures, min_ps, top_ps] =
        [&case.temperatures, &case.min_ps, &case.top_ps].map(|each| upload(gpu, each));
    let ks = upload(gpu, &case.ks);
    let ks = DeferredSequence::new(&ks).bounds(case.bounds());
    let mask = case.mask().map(|mask| (upload(gpu, mask.words()), mask));
    let filtering = if is_in_place {
        filter_logits_in_place(&mut logits, [case.rows, case.length], ks)
    } else {
        logits = changing(logits);
        filter_logits(Segments::rows(&logits, case.rows, case.length).pitch(pitch), ks, &mut copy)
    };
    let filtering = if keeps_ties { filtering.keep_ties() } else { filtering }
        .temperature(DeferredSequence::new(&temperatures))
        .min_p(DeferredSequence::new(&min_ps))
        .top_p(DeferredSequence::new(&top_ps))
        .top_p_among(case.top_p_among);
    let filtering =
        if let Some((words, mask)) = &mask { filtering.mask(mask.mask_in(words)) } else { filtering };
    filtering.output_pitch(pitch).run(&env(gpu)).unwrap();
    sampling::bits_of(&download(gpu, if is_in_place { &logits } else { &copy }))
}

/// Rows of `length` logits that begin and end with those of a pair, and have `between` elsewhere.
fn stretched(pairs: &[f32], length: usize, between: f32) -> Vec<f32> {
    let mut rows = vec![between; pairs.len() / 2 * length];
    for (row, pair) in rows.chunks_mut(length).zip(pairs.chunks(2)) {
        (row[0], row[length - 1]) = (pair[0], pair[1]);
    }
    rows
}

/// A row beyond the mask counts as its last. If it has none, no token is left.
fn filters_with_a_row_map(gpu: &Gpu, length: usize) {
    let (gone, pitch) = (f32::NEG_INFINITY, length.div_ceil(32));
    let logits = upload(gpu, &stretched(&[1.0, 2.0], length, 0.0));
    // The first row allows the last token, and the second row the first.
    let mut words = vec![0u32; 2 * pitch];
    (words[pitch - 1], words[pitch]) = (1 << ((length - 1) % 32), 1);
    let words = upload(gpu, &words);
    let map = upload(gpu, &[-1, 0, 9]);
    let mut out = upload(gpu, &vec![7.0; 3 * length]);
    for (count, expected) in [(2, [1.0, 2.0, gone, 2.0, 1.0, gone]), (0, [1.0, 2.0, gone, gone, gone, gone])]
    {
        let words = words.slice(..count * pitch);
        let rows = Segments::rows(&logits, 3, length).pitch(0);
        filter_logits(rows, 2, &mut out)
            .mask(Mask::rows(&words, pitch).row_map(&map))
            .run(&env(gpu))
            .unwrap();
        assert_eq!(download(gpu, &out), stretched(&expected, length, gone));
    }
    let rows = Segments::rows(&logits, 3, length).pitch(0);
    let refused = filter_logits(rows, 2, &mut out).mask(Mask::rows(&words, 2 * pitch)).run(&env(gpu));
    assert_matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Mask, .. }));
}

/// With starts and a stride, too.
fn filters_in_a_graph(gpu: &Gpu, length: usize) {
    let (env, gone, pitch) = (env(gpu), f32::NEG_INFINITY, 2 * length + 2);
    let mut scattered = vec![9.0f32; 2 * pitch - 1];
    for (at, logit) in stretched(&[1.0, 2.0, 3.0, 3.0], length, 0.0).into_iter().enumerate() {
        scattered[[2, pitch][at / length] + 2 * (at % length)] = logit;
    }
    let (logits, mut out) = (upload(gpu, &scattered), upload(gpu, &vec![7.0; 2 * length]));
    let (starts, mut k) = (upload(gpu, &[1, 0]), upload(gpu, &[0]));
    let rows = Segments::rows(&logits, 2, length).pitch(pitch).starts(&starts).element_stride(2);
    let filtering = filter_logits(rows, Deferred::new(&k).bounds(1..=2), &mut out);
    filtering.prepare(&env).unwrap();
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses
    // it.
    let graph = captured(gpu, || unsafe { filtering.capture(&env) }.unwrap());
    let both = [1.0, 2.0, 3.0, 3.0];
    for (now, expected) in [(0, both), (1, [gone, 2.0, 3.0, gone]), (-1, both)] {
        gpu.stream().memcpy_htod(&[now], &mut k).unwrap();
        graph.launch().unwrap();
        assert_eq!(download(gpu, &out), stretched(&expected, length, gone));
    }
}
