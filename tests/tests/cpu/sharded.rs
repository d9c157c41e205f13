//! Tests sharded calls on the CPU engine, with one thread per rank. Every rank must get the result for the
//! whole segments, which is compared with the oracle.

use crate::portion::{Portion, in_two_portions};
use cluster_topk::env::Cpu;
use cluster_topk::memory::HostMemory;
use cluster_topk::prelude::*;
use cluster_topk::sharded::{Communicator, Place, Sharded, Threads};
use cluster_topk::{ArgumentName, BufferName, Error, NanOrder, ShardError, ShardTerm};
use cluster_topk_tests::each_key_type;
use cluster_topk_tests::generators::{Distribution, keys, log_uniform, pick, rng};
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::layout::named_fill;
use cluster_topk_tests::request::Filling;
use cluster_topk_tests::request::{Direction, Form, IndexType, Number, Order, Request, Requirement, Written};
use cluster_topk_tests::runner::cpu::CpuRunner;
use cluster_topk_tests::runner::{Inputs, Outputs, PayloadOut, Runner, with_nan_order_and_fill};
use rand::RngExt;
use std::cell::Cell;
use std::thread;

/// Runs `work` on a thread for each rank.
fn each_rank<T: Send>(ranks: usize, work: impl Fn(Threads) -> T + Sync) -> Vec<T> {
    thread::scope(|scope| {
        let work = &work;
        let start = |rank| scope.spawn(move || work(rank));
        let ranks: Vec<_> = Threads::group(ranks).into_iter().map(start).collect();
        ranks.into_iter().map(|rank| rank.join().expect("it does not panic")).collect()
    })
}

/// A rank to which samples are worth an exchange as soon as they save `.1` bytes.
struct Worth(Threads, usize);

impl Communicator for Worth {
    fn place(&self) -> Place {
        self.0.place()
    }
    fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error> {
        self.0.all_reduce_sum(words)
    }
    fn bandwidth_delay(&self) -> usize {
        self.1
    }
}

/// Cuts the rows of a request at random, and runs it on as many ranks as there are parts.
struct Ranks(usize);

impl Runner for Ranks {
    fn run<K: TestKey>(
        &self,
        request: &Request,
        inputs: Inputs<'_, K>,
        out: &mut Outputs<K>,
    ) -> Result<(), Error> {
        let (count, length, pitch) = match &request.form {
            Form::Single => (1, inputs.keys.len().div_ceil(request.stride), None),
            Form::Rows { count, size, pitch } => (*count, size.get(0), *pitch),
            Form::Ragged { .. } | Form::Windows { .. } => {
                panic!("shards of segments of any length have no common length")
            }
            Form::Axis { .. } => panic!("this runner cuts no array"),
        };
        let pitch = pitch.unwrap_or(length);
        // Equal cuts make empty shards.
        let random = &mut rng(request.seed ^ 0x5A5A);
        let mut cuts: Vec<usize> = (1..self.0).map(|_| random.random_range(0..=length)).collect();
        cuts.sort_unstable();
        let cuts = [vec![0], cuts, vec![length]].concat();

        let answers = each_rank(self.0, |communicator| {
            let rank = communicator.place().rank;
            let start = cuts[rank] * request.stride;
            let keys = inputs.keys.get(start..).unwrap_or_default();
            let values = inputs.values.as_slice();
            let shard = Segments::rows(keys, count, cuts[rank + 1] - cuts[rank]).pitch(pitch);
            let mut out = out.clone();
            // Whenever samples save anything, or never.
            let communicator = Worth(communicator, [0, usize::MAX][request.seed as usize % 2]);
            call(communicator, request, shard.element_stride(request.stride), (values, start), &mut out)
                .map(|()| out)
        });
        let answers: Vec<Outputs<K>> = answers.into_iter().collect::<Result<_, _>>()?;
        assert!(answers.iter().all(|answer| answer.same_bits(&answers[0])), "the ranks differ");
        *out = answers.into_iter().next().expect("there is a rank");
        Ok(())
    }
}

/// Agrees on a request, and runs it. The shard's values begin at element `start` of all.
fn call<'a, K: TestKey>(
    communicator: Worth,
    request: &Request,
    shard: Segments<'a, K, HostMemory, usize>,
    (values, start): (&'a [u8], usize),
    out: &'a mut Outputs<K>,
) -> Result<(), Error> {
    let env: Env<Cpu> = Env::cpu().require_contract(request.requirement.contract())?;
    let (fill_key, fill_value, fill_index) = named_fill::<K>(request.seed);
    let k = request.k.get(0);
    let Outputs { keys, payload, .. } = out;
    macro_rules! run {
        ($largest:ident, $smallest:ident, ($($argument:expr),*), ($($fill:expr),*)) => {{
            let call = match request.direction {
                Direction::Largest => $largest($($argument),*),
                Direction::Smallest => $smallest($($argument),*),
            };
            let mut call = with_nan_order_and_fill(call, request);
            if let Some(pitch) = request.output_pitch {
                call = call.output_pitch(pitch);
            }
            if request.fill == Filling::Named {
                call = call.fill_with($($fill),*);
            }
            Sharded::agree(communicator, &call, &env)?.run(call, &env)
        }};
    }
    macro_rules! pairs {
        ($out:ident, $v:ty) => {{
            let values: &'a [$v] = bytemuck::cast_slice(values);
            let values = values.get(start..).unwrap_or_default();
            let out: &mut [$v] = bytemuck::cast_slice_mut($out.as_mut_slice());
            let fill: $v = bytemuck::pod_read_unaligned(&fill_value.to_le_bytes()[..size_of::<$v>()]);
            run!(max_pairs, min_pairs, (shard, values, k, keys, out), (fill_key, fill))
        }};
    }
    macro_rules! indexed {
        ($out:ident, $i:ty) => {
            match request.written {
                Written::Indices(_) => run!(max_indices, min_indices, (shard, k, $out), (fill_index as $i)),
                _ => run!(
                    max_keys_and_indices,
                    min_keys_and_indices,
                    (shard, k, keys, $out),
                    (fill_key, fill_index as $i)
                ),
            }
        };
    }
    match payload {
        PayloadOut::None => run!(max_keys, min_keys, (shard, k, keys), (fill_key)),
        PayloadOut::U32(out) => indexed!(out, u32),
        PayloadOut::I32(out) => indexed!(out, i32),
        PayloadOut::I64(out) => indexed!(out, i64),
        PayloadOut::Values(1, out) => pairs!(out, u8),
        PayloadOut::Values(3, out) => pairs!(out, [u8; 3]),
        PayloadOut::Values(8, out) => pairs!(out, u64),
        PayloadOut::Values(12, out) => pairs!(out, [u8; 12]),
        PayloadOut::Values(16, out) => pairs!(out, u128),
        PayloadOut::Values(other, _) => panic!("there is no instance of values of {other} bytes"),
    }
}

/// A request over rows, and their keys.
fn case<K: TestKey>(seed: u64, max_length: usize) -> (Request, Vec<K>) {
    let random = &mut rng(seed);
    let written = loop {
        let written = pick(random, &Written::ALL);
        if !matches!(written, Written::Pairs(2 | 4)) {
            break written;
        }
    };
    let requirements: Vec<Requirement> = Requirement::spellings().collect();
    let (count, length) = (random.random_range(0..5), log_uniform(random, max_length));
    let k = log_uniform(random, length + 9);
    let (stride, gap) = (random.random_range(1..3), random.random_range(0..4));
    let pitch = length * stride + gap;
    let request = Request {
        seed,
        requirement: pick(random, &requirements),
        direction: pick(random, &[Direction::Largest, Direction::Smallest]),
        written,
        form: Form::Rows { count, size: Number::plain(length), pitch: Some(pitch) },
        stride,
        k: Number::plain(k),
        output_pitch: pick(random, &[None, Some(k), Some(k + 3)]),
        fill: Filling::random(random),
        ..Request::single(0)
    };
    let distribution = Distribution::random(random);
    (request, keys(random, distribution, count * pitch))
}

fn ranks_agree<K: TestKey>() {
    for i in 0..300 {
        let seed = u64::from(K::BITS) << 40 | u64::from(K::NAME.as_bytes()[0]) << 32 | i;
        let (request, keys) = case::<K>(seed, if i % 20 == 0 { 10_000 } else { 200 });
        let sharded = run(&Ranks(i as usize % 6 + 1), &request, &keys);
        // Where the contract leaves no choice, the answer is that of one device.
        if request.requirement.tie().is_some() && request.requirement.ordering() == Order::StableSorted {
            let whole = run(&CpuRunner::default(), &request, &keys);
            assert!(whole.out.same_bits(&sharded.out), "{request:?}");
        }
    }
}

macro_rules! ranks_agree {
    ($name:ident, $t:ty) => {
        #[test]
        fn $name() {
            ranks_agree::<$t>();
        }
    };
}
each_key_type!(ranks_agree);

/// Rows of which each rank selects a large part, so that samples save much: under every contract, with few
/// distinct keys and with many.
fn samples_agree<K: TestKey>() {
    let requirements: Vec<Requirement> = Requirement::spellings().collect();
    for seed in (0..120).map(|i| 2 * i) {
        let random = &mut rng(seed ^ u64::from(K::BITS) << 40);
        let (count, length) = (random.random_range(1..4), random.random_range(1000..6000));
        let written = pick(
            random,
            &[
                Written::Keys,
                Written::KeysAndIndices(IndexType::U32),
                Written::Indices(IndexType::I64),
                Written::Pairs(12),
            ],
        );
        let request = Request {
            seed,
            requirement: pick(random, &requirements),
            direction: pick(random, &[Direction::Largest, Direction::Smallest]),
            form: Form::Rows { count, size: Number::plain(length), pitch: None },
            written,
            ..Request::single(random.random_range(length / 5..length))
        };
        let distribution = Distribution::random(random);
        run(&Ranks(random.random_range(4..9)), &request, &keys::<K>(random, distribution, count * length));
    }
}

#[test]
fn samples_of_bytes() {
    samples_agree::<u8>();
}

#[test]
fn samples_of_floats() {
    samples_agree::<f32>();
}

#[test]
fn samples_of_long_integers() {
    samples_agree::<i64>();
}

/// A call adds up samples and then candidates, or all that the ranks have selected.
#[test]
fn samples_are_exchanged_where_they_save_enough() {
    struct Counting(Threads, usize, Cell<usize>);
    impl Communicator for Counting {
        fn place(&self) -> Place {
            self.0.place()
        }
        fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error> {
            self.2.set(self.2.get() + words.len());
            self.0.all_reduce_sum(words)
        }
        fn bandwidth_delay(&self) -> usize {
            self.1
        }
    }
    let words = |k: usize, worth: usize| {
        let words = each_rank(8, |communicator| {
            let communicator = Counting(communicator, worth, Cell::default());
            let (keys, env) = (vec![1u32; 10_000], Env::cpu());
            let mut best = vec![0u32; k];
            let sharded = Sharded::agree(&communicator, &max_indices(&keys, k, &mut best), &env).unwrap();
            communicator.2.set(0);
            sharded.run(max_indices(&keys, k, &mut best), &env).unwrap();
            assert!(best.iter().zip(0..).all(|(index, nth)| *index == nth));
            communicator.2.get()
        });
        assert!(words.iter().all(|&other| other == words[0]));
        words[0]
    };
    // A key and an index of each item: all that 8 ranks select, or 32 samples and k items with some more.
    let (all, few) = (8 * 2 * 6400, 8 * 32 + 2 * (6400 + 8 * 199));
    assert_eq!([0, 4 * (all - few - 1), 4 * (all - few)].map(|worth| words(6400, worth)), [few, few, all]);
    assert_eq!(words(10, usize::MAX), 8 * 2 * 10);
}

/// Every contract over keys that all tie, the zeros with both signs, cut everywhere.
fn ties_across_shards(portion: Portion) {
    let keys = [0.0f32, -0.0, -0.0, 0.0, f32::NAN, -f32::NAN, 0.0, -0.0, 0.0];
    for (i, requirement) in Requirement::meanings().enumerate() {
        for (seed, k) in portion.of(0..40).flat_map(|seed| (0..11).map(move |k| (seed, k))) {
            let request = Request { seed, requirement, ..Request::single(k) };
            run(&Ranks(i % 4 + 2), &request, &keys);
        }
    }
}
in_two_portions!(ties_across_shards);

#[test]
fn ranks_agree_on_the_order_of_nans_and_fill_by_default() {
    let shards = [[1.0, -f32::NAN], [3.0, 2.0]];
    let select = |nans: [Option<NanOrder>; 2]| {
        each_rank(2, |communicator| {
            let (rank, env, mut best) = (communicator.place().rank, Env::cpu(), [0; 5]);
            let mut request = max_indices(&shards[rank], 5, &mut best);
            if let Some(nans) = nans[rank] {
                request = request.nan_order(nans);
            }
            Sharded::agree(&communicator, &request, &env)?.run(request, &env).map(|()| best)
        })
    };
    assert_eq!(select([None; 2]), vec![Ok([1, 2, 3, 0, -1]); 2]);
    assert_eq!(select([Some(NanOrder::Last); 2]), vec![Ok([2, 3, 0, 1, -1]); 2]);
    for found in select([None, Some(NanOrder::Last)]) {
        assert!(found.unwrap_err().to_string().contains("the order of NaNs"));
    }
}

#[test]
fn an_agreement_serves_many_calls() {
    let segment: Vec<u32> = (0..100).map(|i| i * 37 % 101).collect();
    each_rank(3, |communicator| {
        let env = Env::cpu();
        let rank = communicator.place().rank;
        let (mut few, mut many) = ([0u32; 2], [0u32; 40]);
        // One communicator for two requests.
        let shard = &segment[rank * 30..if rank == 2 { 100 } else { rank * 30 + 30 }];
        let two = Sharded::agree(&communicator, &max_indices(shard, 2, &mut few), &env).unwrap();
        let forty = Sharded::agree(&communicator, &max_indices(shard, 40, &mut many), &env).unwrap();
        assert_eq!((two.first_index(), two.segment_length()), (rank * 30, 100));
        for _ in 0..3 {
            two.run(max_indices(shard, 2, &mut few), &env).unwrap();
            forty.run(max_indices(shard, 40, &mut many), &env).unwrap();
            assert_eq!(few, many[..2]);
            assert_eq!(few.map(|index| segment[index as usize]), [100, 99]);
        }
        let other = two.run(max_indices(shard, 40, &mut many), &env);
        let (term, agreed, given) = (ShardTerm::K, "2".into(), "40".into());
        assert_eq!(other, Err(ShardError::NotAgreed { term, agreed, given }.into()));
    });
}

/// What each of two ranks gets when it asks for these `k`s, for the other end, or with too short an output.
#[test]
fn errors_are_found_before_keys_are_exchanged() {
    let env = Env::cpu();
    let keys = [3, 1, 2];
    let agree = |communicator: &Threads, k: usize, out: &mut [i32]| {
        Sharded::agree(communicator, &max_keys(&keys, k, out), &env).map(drop)
    };
    let refused = |rank| Err(ShardError::Refused { rank }.into());

    let differ = each_rank(2, |rank| agree(&rank, rank.place().rank + 1, &mut [0; 3]));
    let disagree = |rank, theirs: &str, ours: &str| {
        let (term, theirs, ours) = (ShardTerm::K, theirs.into(), ours.into());
        Err(ShardError::Disagreement { rank, term, theirs, ours }.into())
    };
    assert_eq!(differ, [disagree(1, "2", "1"), disagree(0, "1", "2")]);

    let types = each_rank(2, |rank| match rank.place().rank {
        0 => agree(&rank, 1, &mut [0; 3]),
        _ => Sharded::agree(&rank, &max_keys(&[1.0f32], 1, &mut [0.0]), &env).map(drop),
    });
    let message = "the ranks disagree about the key type: rank 1 asks for f32, this one for i32";
    assert_eq!(types[0].as_ref().unwrap_err().to_string(), message);

    // Long enough for one shard, but not for both; only one rank has the fault.
    let short = each_rank(2, |rank| agree(&rank, 5, &mut [0; 5][rank.place().rank..]));
    let too_short = Error::BufferTooShort { buffer: BufferName::KeysOut, required: 5, given: 4 };
    assert_eq!(short, [refused(1), Err(too_short)]);

    let deferred = each_rank(2, |rank| match rank.place().rank {
        0 => Sharded::agree(&rank, &max_keys(&keys, Deferred::new(&[1u8]), &mut [0; 255]), &env).map(drop),
        _ => agree(&rank, 1, &mut [0; 3]),
    });
    let argument = ArgumentName::K;
    assert_eq!(deferred, [Err(ShardError::NotOneNumber { argument }.into()), refused(0)]);

    let offset = each_rank(2, |rank| match rank.place().rank {
        0 => Sharded::agree(&rank, &max_indices(&keys, 1, &mut [0u32; 3]).index_offsets(7), &env).map(drop),
        _ => agree(&rank, 1, &mut [0; 3]),
    });
    assert_eq!(offset, [Err(ShardError::Unsupported { method: "index_offsets" }.into()), refused(0)]);

    each_rank(1, |rank| {
        let (rows, mut out, mut beside) = (Segments::rows(&keys, 1, 1), [0u32; 3], [0u32; 3]);
        macro_rules! is_refused {
            ($method:literal, $request:expr) => {
                let agreed = Sharded::agree(&rank, &$request, &env).map(drop);
                assert_eq!(agreed, Err(ShardError::Unsupported { method: $method }.into()));
            };
        }
        is_refused!("starts", max_indices(rows.starts(&[0]), 1, &mut out));
        is_refused!("raw_indices", max_indices(rows, 1, &mut out).raw_indices(&mut beside));
        is_refused!("item_counts", max_indices(rows, 1, &mut out).item_counts(&mut beside));
        is_refused!("fill_to_pitch", max_indices(rows, 1, &mut out).fill_with(0).fill_to_pitch());
        is_refused!("skip_negative_infinity", max_indices(rows, 1, &mut out).skip_negative_infinity());
        is_refused!("by_magnitude", max_indices(rows, 1, &mut out).by_magnitude());
    });

    let negative = each_rank(2, |rank| match rank.place().rank {
        0 => Sharded::agree(&rank, &max_keys(&keys, -1, &mut [0; 3]), &env).map(drop),
        _ => agree(&rank, 1, &mut [0; 3]),
    });
    assert!(matches!(negative[0], Err(Error::OutOfBounds { .. })) && negative[1] == refused(0));

    let alone = each_rank(2, |rank| match rank.place().rank {
        0 => Ok(()),
        _ => agree(&rank, 1, &mut [0; 3]),
    });
    assert_eq!(alone, [Ok(()), Err(ShardError::Left.into())]);
}

/// A rank whose next sum is made, and reported as failed, once `.1` is set.
struct Failing(Threads, Cell<bool>);

impl Communicator for Failing {
    fn place(&self) -> Place {
        self.0.place()
    }
    fn all_reduce_sum(&self, words: &mut [u32]) -> Result<(), Error> {
        self.0.all_reduce_sum(words)?;
        if self.1.take() { Err(ShardError::Communicator { reason: "lost".into() }.into()) } else { Ok(()) }
    }
    fn leave(&self) {
        self.0.leave();
    }
}

/// The repeated call of rank 0 would be combined with the next one of rank 1.
#[test]
fn no_call_follows_an_error_behind_an_exchange() {
    let answers = each_rank(2, |rank| {
        let (is_first, env, mut best) = (rank.place().rank == 0, Env::cpu(), [0]);
        let sharded =
            Sharded::agree(Failing(rank, Cell::new(false)), &max_keys(&[1], 1, &mut best), &env).unwrap();
        sharded.communicator().1.set(is_first);
        // The communicator outlives the other rank's wait.
        ([(); 2].map(|()| sharded.run(max_keys(&[1], 1, &mut best), &env)), sharded)
    });
    let lost = ShardError::Communicator { reason: "lost".into() };
    assert_eq!(answers[0].0, [Err(lost.into()), Err(ShardError::OutOfStep.into())]);
    assert_eq!(answers[1].0, [Ok(()), Err(ShardError::Left.into())]);
}
