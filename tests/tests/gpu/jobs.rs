//! Sampling, routing from logits and merging on a GPU: against their references, and bit for bit against the CPU engine.

use super::device::Device;
use super::harness::Tests;
use cluster_topk::cudarc::driver::sys::{CUgraphInstantiate_flags, CUstreamCaptureMode};
use cluster_topk::cudarc::driver::{CudaGraph, CudaSlice, DeviceRepr};
use cluster_topk::merging::{Accumulator, Lists, merge};
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Draw, Parameter, sample};
use cluster_topk::{BufferName, Direction, Error, Gpu, Key, Logit};
use cluster_topk_tests::{logit_routing, merging, sampling};
use half::{bf16, f16};
use std::ops::Range;

pub(crate) fn add(tests: &mut Tests) {
    for (name, seeds) in [("few", 0..12), ("many", 12..600)] {
        let add = |tests: &mut Tests, job: &str, test: fn(&Device, Range<u64>)| {
            let seeds = seeds.clone();
            tests.add(format!("{name}::{job}"), move |device| test(device, seeds.clone()));
        };
        add(tests, "draws", draws);
        add(tests, "routers_of_logits", routers);
        add(tests, "merges", merges);
    }
    tests.add("few::draws_in_a_graph", draws_in_a_graph);
    tests.add("few::draws_with_wrong_numbers", draws_with_wrong_numbers);
    tests.add("few::merges_in_a_graph", merges_in_a_graph);
    tests.add("few::unsigned_indices", unsigned_indices);
}

fn env(device: &Device) -> Env<Gpu> {
    Env::gpu(device.runner.gpu().clone())
}

/// There are no empty buffers on a device, so one element follows.
fn upload<T: DeviceRepr + Default + Copy>(device: &Device, elements: &[T]) -> CudaSlice<T> {
    device.stream().clone_htod(&[elements, &[T::default()]].concat()).unwrap()
}

fn download<T: DeviceRepr + Default + Copy + PartialEq>(device: &Device, buffer: &CudaSlice<T>) -> Vec<T> {
    let mut elements = device.stream().clone_dtoh(buffer).unwrap();
    assert!(elements.pop() == Some(T::default()), "the element behind an output was written");
    elements
}

/// No call may rely on what it holds.
fn workspace(device: &Device, bytes: Result<usize, Error>) -> CudaSlice<u8> {
    device.stream().clone_htod(&vec![0x7b; bytes.unwrap().max(1)]).unwrap()
}

fn captured(device: &Device, capture: impl FnOnce()) -> CudaGraph {
    device.stream().begin_capture(CUstreamCaptureMode::CU_STREAM_CAPTURE_MODE_THREAD_LOCAL).unwrap();
    capture();
    device.stream().end_capture(CUgraphInstantiate_flags(0)).unwrap().expect("it holds a call")
}

fn draws(device: &Device, seeds: Range<u64>) {
    fn check<K: Logit + DeviceRepr + Default>(device: &Device, case: &sampling::Case, convert: fn(f32) -> K) {
        let drawn = drawn(device, case, convert);
        case.check(&drawn);
        assert_eq!(drawn, case.on_cpu(convert));
    }
    for seed in seeds {
        // Threads with no candidate, with one, and with several.
        let (rows, length, k) =
            [(6, 40, 40), (6, 300, 50), (4, 900, 700), (2, 4200, 4096), (3, 5, 0)][seed as usize % 5];
        let case = sampling::Case::random(seed, rows, length, k);
        match seed % 3 {
            0 => check(device, &case, |logit| logit),
            1 => check(device, &case, f16::from_f32),
            _ => check(device, &case, bf16::from_f32),
        }
    }
}

fn drawn<K: Logit + DeviceRepr + Default>(
    device: &Device,
    case: &sampling::Case,
    convert: fn(f32) -> K,
) -> sampling::Drawn {
    let logits = upload(device, &Vec::from_iter(case.logits.iter().copied().map(convert)));
    let [temperatures, min_ps, top_ps] =
        [&case.temperatures, &case.min_ps, &case.top_ps].map(|each| upload(device, each));
    let (ks, seeds, positions) =
        (upload(device, &case.ks), upload(device, &case.seeds), upload(device, &case.positions));
    let mask = case.mask().map(|mask| (upload(device, mask.words()), mask));
    let unwritten = case.unwritten();
    let mut out = (upload(device, &unwritten.0), upload(device, &unwritten.1), upload(device, &unwritten.2));
    let rows = Segments::rows(&logits, case.rows, case.length).pitch(case.length + 1);
    let draw = Draw { seed: Parameter::rows(&seeds), position: Parameter::rows(&positions) };
    let mut sampling = sample(rows, DeferredSequence::new(&ks).bounds(0..=case.max_k), draw, &mut out.0)
        .temperature(Parameter::rows(&temperatures))
        .min_p(Parameter::rows(&min_ps))
        .top_p(Parameter::rows(&top_ps))
        .survivors(&mut out.1, &mut out.2);
    if let Some((words, mask)) = &mask {
        sampling = sampling.mask(mask.mask_in(words));
    }
    let mut workspace = workspace(device, sampling.workspace_bytes(&env(device)));
    sampling.workspace(&mut workspace).run(&env(device)).unwrap();
    (download(device, &out.0), download(device, &out.1), download(device, &out.2))
}

fn draws_with_wrong_numbers(device: &Device) {
    let valid = sampling::Case {
        allowed: None,
        ks: vec![20; 6],
        temperatures: vec![0.0, 0.0, 1.0, 1.0, 1.0, f32::MAX],
        min_ps: vec![0.0; 6],
        top_ps: vec![1.0, 1.0, 1.0, 0.0, 0.0, 1.0],
        logits: (0..6 * 31).map(|at| (at * 7 % 31 / 2) as f32 / 4.0).collect(),
        ..sampling::Case::random(0, 6, 30, 20)
    };
    let wrong = sampling::Case {
        ks: vec![20, 20, u32::MAX, 21, 20, 20],
        temperatures: vec![-1.0, f32::NAN, 1.0, 1.0, 1.0, f32::INFINITY],
        min_ps: vec![0.0, 0.0, f32::NAN, 7.0, -1.0, 0.0],
        top_ps: vec![1.0, 1.0, f32::NAN, 2.0, -1.0, 1.0],
        ..valid.clone()
    };
    assert_eq!(drawn(device, &wrong, |logit| logit), valid.on_cpu(|logit| logit));
}

fn draws_in_a_graph(device: &Device) {
    let (env, host) = (env(device), Vec::from_iter((0..60).map(|at| (at % 7) as f32 / 4.0)));
    let (logits, mut position, mut tokens) =
        (upload(device, &host), upload(device, &[0u64]), upload(device, &[9; 2]));
    macro_rules! sampling {
        ($logits:expr, $position:expr, $tokens:expr) => {
            sample(Segments::rows($logits, 2, 30), 20, Draw { seed: 3, position: $position }, $tokens)
                .temperature(0.7)
                .top_p(0.9)
                .min_p(0.1)
        };
        () => {
            sampling!(&logits, Parameter::shared(&position), &mut tokens)
        };
    }
    let required = sampling!().workspace_bytes(&env).unwrap();
    let mut workspace = workspace(device, Ok(required));
    assert_eq!(sampling!().run(&env), Err(Error::WorkspaceMissing { required: required as u64 }));
    let refused = sampling!().workspace(&mut workspace.slice_mut(16..)).run(&env);
    assert!(matches!(refused, Err(Error::BufferTooShort { buffer: BufferName::Workspace, .. })));
    // SAFETY: nothing is captured, so nothing is launched.
    assert_eq!(unsafe { sampling!().capture(&env) }, Err(Error::NotCapturing));
    assert_eq!(download(device, &tokens), [9; 2]);

    sampling!().prepare(&env).unwrap();
    let graph = captured(device, || {
        assert_eq!(sampling!().workspace(&mut workspace).run(&env), Err(Error::Capturing));
        // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses it.
        unsafe { sampling!().workspace(&mut workspace).capture(&env) }.unwrap();
    });
    for step in 0..4 {
        device.stream().memcpy_htod(&[step], &mut position).unwrap();
        graph.launch().unwrap();
        let mut expected = [0; 2];
        sampling!(&host, step, &mut expected).run(&Env::cpu()).unwrap();
        assert_eq!(download(device, &tokens), expected);
    }
}

fn routers(device: &Device, seeds: Range<u64>) {
    fn check<K: Logit + DeviceRepr + Default>(
        device: &Device,
        case: &logit_routing::Case,
        convert: fn(f32) -> K,
    ) {
        let logits = upload(device, &Vec::from_iter(case.logits.iter().copied().map(convert)));
        let (bias, unpadded, items) =
            (upload(device, &case.bias), upload(device, &[case.unpadded]), case.tokens * case.router.k);
        let (mut experts, mut weights) =
            (upload(device, &vec![-7; items]), upload(device, &vec![-7.0; items]));
        let routing =
            case.router.route_logits(&logits, case.tokens, case.activation, &mut experts, &mut weights);
        case.options(routing).bias(&bias).unpadded_tokens(&unpadded).run(&env(device)).unwrap();
        let routed = (download(device, &experts), download(device, &weights));
        case.check(&routed);
        assert_eq!(routed, case.on_cpu(convert));
    }
    for seed in seeds {
        check(device, &logit_routing::Case::random(3 * seed), |logit| logit);
        check(device, &logit_routing::Case::random(3 * seed + 1), f16::from_f32);
        check(device, &logit_routing::Case::random(3 * seed + 2), bf16::from_f32);
    }
}

fn merges(device: &Device, seeds: Range<u64>) {
    for seed in seeds {
        // Lists with more places than a block has threads, too.
        let (longest, k) = [(30, 9), (30, 25), (300, 140)][seed as usize % 3];
        let case = merging::Case::random(seed, longest, k);
        // Wider keys in the same order, with the same extremes.
        match seed % 4 {
            0 => merged(device, &case, |key| key),
            1 => merged(device, &case, |key| u16::from_ne_bytes([key; 2])),
            2 => merged(device, &case, |key| u32::from_ne_bytes([key; 4])),
            _ => merged(device, &case, |key| u64::from_ne_bytes([key; 8])),
        }
    }
}

fn merged<K: Key + DeviceRepr + Default + PartialEq>(
    device: &Device,
    case: &merging::Case,
    widen: fn(u8) -> K,
) {
    let env = env(device).require_contract(case.contract).unwrap();
    let widened = |keys: &[u8]| Vec::from_iter(keys.iter().copied().map(widen));
    let (shape, items) = ([case.parts.len(), case.queries, case.k], case.queries * case.k);
    let outputs = || (upload(device, &vec![widen(1); items]), upload(device, &vec![7i64; items]));
    let check = |best: &(CudaSlice<K>, CudaSlice<i64>), id: &dyn Fn(usize) -> i64| {
        let (keys, ids) = case.expected(id);
        assert_eq!((download(device, &best.0), download(device, &best.1)), (widened(&keys), ids), "{case:?}");
    };

    let (keys, ids) = case.lists(|column, _| case.ids[column]);
    let (keys, ids) =
        (upload(device, &widened(&keys)), upload(device, &Vec::from_iter(ids.iter().map(|&id| id as u64))));
    let indices = case.lists(|column, first| (column - first) as i64).1;
    let indices = upload(device, &Vec::from_iter(indices.iter().map(|&index| index as u32)));
    let firsts = upload(device, &Vec::from_iter(case.parts.iter().map(|part| (1 << 40) + part.start as i64)));
    let by_offsets = Lists::new(&keys, &indices, shape).id_offsets(DeferredSequence::new(&firsts));
    for (lists, has_ids) in [(Lists::new(&keys, &ids, shape), true), (by_offsets, false)] {
        let mut best = outputs();
        let merging = merge(case.direction, lists, case.k, &mut best.0, &mut best.1);
        let mut workspace = workspace(device, merging.workspace_bytes(&env));
        merging.workspace(&mut workspace).run(&env).unwrap();
        check(&best, &|column| if has_ids { case.ids[column] } else { (1 << 40) + column as i64 });
    }

    // Every other chunk has ids.
    let mut best = outputs();
    let mut accumulator = Accumulator::new(case.direction, [case.queries, case.k], &mut best.0, &mut best.1);
    for (nth, part) in case.parts.iter().enumerate() {
        let (keys, mask) = case.chunk(part);
        let (keys, words) = (upload(device, &widened(&keys)), upload(device, mask.words()));
        let ids = upload(device, &case.ids[part.clone()]);
        let adding =
            accumulator.add(Segments::rows(&keys, case.queries, part.len())).mask(mask.mask_in(&words));
        let adding = if nth % 2 == 1 { adding.ids(&ids) } else { adding };
        let mut workspace = workspace(device, adding.workspace_bytes(&env));
        adding.workspace(&mut workspace).run(&env).unwrap();
    }
    let has_ids = |column| case.parts.iter().skip(1).step_by(2).any(|part| part.contains(&column));
    check(&best, &|column| if has_ids(column) { case.ids[column] } else { column as i64 });
}

/// Each launch of the graph adds the chunk that its buffers hold then.
fn merges_in_a_graph(device: &Device) {
    let env = env(device);
    let (mut chunk, mut ids) = (upload(device, &[0f32; 2]), upload(device, &[0i64; 2]));
    let (mut keys, mut best) = (upload(device, &[0f32; 3]), upload(device, &[-1i64; 3]));
    let mut accumulator = Accumulator::new(Direction::Smallest, [1, 3], &mut keys, &mut best).resume(0);
    let adding = accumulator.add(Segments::rows(&chunk, 1, 2)).ids(&ids);
    let mut workspace = workspace(device, adding.workspace_bytes(&env));
    adding.prepare(&env).unwrap();
    assert!(matches!(adding.run(&env), Err(Error::WorkspaceMissing { .. })));
    let adding = accumulator.add(Segments::rows(&chunk, 1, 2)).ids(&ids).workspace(&mut workspace);
    // SAFETY: everything lives until the graph has been launched and waited for, and only this stream uses it.
    let graph = captured(device, || unsafe { adding.capture(&env) }.unwrap());
    for (new, new_ids, expected) in [([0.5, 0.2], [10, 11], [11, 10, -1]), ([0.5, 0.1], [3, 4], [4, 11, 10])]
    {
        device.stream().memcpy_htod(&new, &mut chunk).unwrap();
        device.stream().memcpy_htod(&new_ids, &mut ids).unwrap();
        graph.launch().unwrap();
        assert_eq!(download(device, &best), expected);
    }
}

fn unsigned_indices(device: &Device) {
    let (keys, mut indices) = (upload(device, &[1, 5]), upload(device, &[9usize; 3]));
    let rows = Segments::rows(&keys, 1, 2);
    max_indices(rows, 3, &mut indices).fill_with(usize::MAX).run(&env(device)).unwrap();
    let refused = max_indices(rows, 2, &mut indices).index_offsets(-1).run(&env(device));
    assert!(matches!(refused, Err(Error::OutOfBounds { lo: 0, value: -1, .. })));
    assert_eq!(download(device, &indices), [1, 0, usize::MAX]);
}
