//! Sharded calls on buffers in host memory.

use super::Communicator;
use super::candidates::{ALIGN, Candidates, payload_at};
use super::memory::{Prepared, ShardMemory, Specs};
use crate::call::{Call, PayloadOut, Spec};
use crate::cpu::{collected, filled, reserve};
use crate::env::Engine;
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use cluster_topk_abi::key_order::{KeyBits, Ranking};
use cluster_topk_abi::params::RegularSamples;

/// Items: their keys, then their payloads, aligned for every type.
struct Items {
    words: Vec<u128>,
    payload_at: usize,
    /// Bytes of keys, without what aligns the payload.
    keys: usize,
}

impl Items {
    /// `count` zeros with `width` bytes beside each key.
    fn zeros<K: Key>(count: usize, width: usize) -> Result<Self, Error> {
        let payload_at = payload_at(count, size_of::<K>());
        let words = filled(0, (payload_at + count * width).div_ceil(ALIGN))?;
        Ok(Self { words, payload_at, keys: count * size_of::<K>() })
    }

    fn keys<K: Key>(&self) -> &[K] {
        bytemuck::cast_slice(&bytemuck::must_cast_slice::<_, u8>(&self.words)[..self.keys])
    }

    fn payload(&self) -> &[u8] {
        &bytemuck::must_cast_slice(&self.words)[self.payload_at..]
    }

    fn parts<K: Key>(&mut self) -> (&mut [K], &mut [u8]) {
        let bytes = bytemuck::must_cast_slice_mut::<_, u8>(&mut self.words);
        let (keys, payload) = bytes.split_at_mut(self.payload_at);
        (bytemuck::cast_slice_mut(&mut keys[..self.keys]), payload)
    }

    fn add_up(&mut self, communicator: &impl Communicator) -> Result<(), Error> {
        communicator.all_reduce_sum(bytemuck::must_cast_slice_mut(&mut self.words))
    }
}

impl<C: Communicator, E: Engine<Self>> ShardMemory<C, E> for HostMemory {
    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn workspace_bytes<K: Key>(
        _engine: &E,
        _call: &Call<'_, '_, K, Self>,
        _candidates: &Candidates,
        _specs: &Specs,
    ) -> Result<usize, Error> {
        Ok(0)
    }

    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn prepare<K: Key>(
        _engine: &E,
        _call: &Call<'_, '_, K, Self>,
        _candidates: &Candidates,
        _specs: &Specs,
    ) -> Result<Prepared, Error> {
        Ok(Prepared::default())
    }

    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn run<K: Key>(
        communicator: &C,
        engine: &E,
        call: Call<'_, '_, K, Self>,
        candidates: &Candidates,
        prepared: &Prepared,
        specs: &Specs,
    ) -> Result<(), Error> {
        let width = candidates.payload().bytes();
        let mut all = Items::zeros::<K>(candidates.items(), width)?;
        let mut counts = None;
        if candidates.items() > 0 {
            if let Some(samples) = candidates.samples() {
                let own = candidates.list(candidates.rank());
                let mut lists = Items::zeros::<K>(candidates.segments() * own, width)?;
                let (keys, payload) = lists.parts::<K>();
                select_own(engine, &call, candidates, &specs.own, keys, payload)?;
                prepared.begin_exchange();
                let sampled = exchange_samples::<K>(communicator, candidates, samples, &lists)?;
                let of_ranks = candidates.lists();
                let ranking = Ranking::of(K::TYPE, call.direction, call.eligible.nans);
                let row = (samples.lists * samples.max_per_list) as usize;
                let mut best = filled(0, candidates.segments() * of_ranks.len())?;
                for (row, best) in sampled.keys::<K>().chunks_exact(row).zip(best.chunks_mut(of_ranks.len()))
                {
                    count_best_samples(row, samples, &of_ranks, ranking, best)?;
                }
                counts = Some(copy_candidates::<K>(candidates, samples, &best, &mut lists, &mut all)?);
            } else {
                let (keys, payload) = all.parts::<K>();
                if let Some(offsets) = candidates.offsets()? {
                    payload[..offsets.len() * 4].copy_from_slice(bytemuck::must_cast_slice(&offsets));
                }
                let own = candidates.own();
                let (keys, payload) = (&mut keys[own..], &mut payload[own * width..]);
                select_own(engine, &call, candidates, &specs.own, keys, payload)?;
            }
            prepared.begin_exchange();
            all.add_up(communicator)?;
        }
        let merging = candidates.merging_call(call, all.keys(), all.payload(), counts.as_deref());
        engine.run(merging, &specs.merging)
    }
}

/// Selects the items of this rank's shard.
fn select_own<K: Key>(
    engine: &impl Engine<HostMemory>,
    call: &Call<'_, '_, K, HostMemory>,
    candidates: &Candidates,
    spec: &Spec,
    keys: &mut [K],
    output: &mut [u8],
) -> Result<(), Error> {
    let width = candidates.payload().bytes();
    // Without what aligns the end of the buffer.
    let output = &mut output[..keys.len() * width];
    let payload = match &call.payload {
        PayloadOut::None => PayloadOut::None,
        PayloadOut::Values { input, .. } => PayloadOut::Values { width, input: *input, output },
        PayloadOut::Index(IndexOut::I64(_)) => {
            PayloadOut::Index(IndexOut::I64(bytemuck::cast_slice_mut(output)))
        }
        PayloadOut::Index(_) => PayloadOut::Index(IndexOut::U32(bytemuck::cast_slice_mut(output))),
    };
    engine.run(candidates.own_call(call, keys, payload), spec)
}

/// The samples of all ranks' lists, of which `lists` are this rank's: for each segment
/// [`RegularSamples::max_per_list`] places for each rank.
fn exchange_samples<K: Key>(
    communicator: &impl Communicator,
    candidates: &Candidates,
    samples: RegularSamples,
    lists: &Items,
) -> Result<Items, Error> {
    let (rank, max_per_list, step) =
        (candidates.rank(), samples.max_per_list as usize, samples.step as usize);
    let row = samples.lists as usize * max_per_list;
    let mut sampled = Items::zeros::<K>(candidates.segments() * row, 0)?;
    // An empty list has no samples.
    let lists = lists.keys::<K>().chunks_exact(candidates.list(rank).max(1));
    for (row, list) in sampled.parts::<K>().0.chunks_exact_mut(row).zip(lists) {
        let keys = list.iter().skip(step - 1).step_by(step);
        row[rank * max_per_list..].iter_mut().zip(keys).for_each(|(sample, key)| *sample = *key);
    }
    sampled.add_up(communicator)?;
    Ok(sampled)
}

/// Adds to `best` how many of each list's samples are among the best of a segment. Of equal ones those of the
/// lower rank come first, since their items have the lower indices.
fn count_best_samples<K: Key>(
    row: &[K],
    samples: RegularSamples,
    lists: &[u32],
    ranking: Ranking,
    best: &mut [u32],
) -> Result<(), Error> {
    let rank_of = move |key: &K| {
        let directed = key.ordered().to_u64() ^ ranking.direction.mask();
        directed.wrapping_add(ranking.shift) & K::TYPE.width().mask()
    };
    let places = row.chunks_exact(samples.max_per_list as usize).zip(lists).enumerate();
    let mut all = Vec::new();
    reserve(&mut all, row.len())?;
    for (rank, (keys, &items)) in places {
        all.extend(keys[..samples.count_in_list(items) as usize].iter().map(|key| (rank_of(key), rank)));
    }
    let wanted = samples.samples_for_k as usize;
    // There are as many, or the ranks exchange no samples.
    all.select_nth_unstable(wanted - 1);
    all[..wanted].iter().for_each(|(_, rank)| best[*rank] += 1);
    Ok(())
}

/// Copies the candidates among this rank's `lists` to its part of each row; returns the number of all ranks'
/// candidates for each segment. `best` has, for each segment, the samples of each list that are among the
/// best.
fn copy_candidates<K: Key>(
    candidates: &Candidates,
    samples: RegularSamples,
    best: &[u32],
    lists: &mut Items,
    all: &mut Items,
) -> Result<Vec<u32>, Error> {
    let (own, row, width) =
        (candidates.list(candidates.rank()), candidates.row(), candidates.payload().bytes());
    let (from_keys, from_payload) = lists.parts::<K>();
    let (to_keys, to_payload) = all.parts::<K>();
    let segment = |(segment, best): (usize, &[u32])| {
        let parts = candidates
            .lists()
            .into_iter()
            .zip(best)
            .map(|(items, &best)| samples.candidates_in_list(items, best));
        let parts: Vec<u32> = parts.collect();
        let before: u32 = parts[..candidates.rank()].iter().sum();
        let (from, to) = (segment * own, segment * row + before as usize);
        let items = parts[candidates.rank()] as usize;
        to_keys[to..][..items].copy_from_slice(&from_keys[from..][..items]);
        to_payload[to * width..][..items * width]
            .copy_from_slice(&from_payload[from * width..][..items * width]);
        parts.iter().sum()
    };
    collected(best.chunks(samples.lists as usize).enumerate().map(segment))
}
