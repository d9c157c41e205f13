//! Sharded calls on buffers in host memory.

use super::Communicator;
use super::candidates::{BUFFER_ALIGN, CandidateLayout, aligned_array_bytes};
use super::memory::{ShardMemory, ShardSpecs, ShardState};
use crate::call::{Call, EnvSpec, PayloadOut};
use crate::cpu::{try_collect_vec, try_filled_vec, try_reserve};
use crate::env::Engine;
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::payload::IndexOut;
use cluster_topk_abi::key_order::{KeyBits, Ranking};
use cluster_topk_abi::params::RegularSamples;

/// Items: their keys, then their payloads, aligned for every type.
struct HostItemBuffer {
    words: Vec<u128>,
    payload_offset: usize,
    /// Bytes of keys, without what aligns the payload.
    keys_len_bytes: usize,
}

impl HostItemBuffer {
    /// `count` zeros with `width` bytes beside each key.
    fn zeroed<K: Key>(count: usize, width: usize) -> Result<Self, Error> {
        let payload_offset = aligned_array_bytes(count, size_of::<K>());
        let words = try_filled_vec(0, (payload_offset + count * width).div_ceil(BUFFER_ALIGN))?;
        Ok(Self { words, payload_offset, keys_len_bytes: count * size_of::<K>() })
    }

    fn keys<K: Key>(&self) -> &[K] {
        bytemuck::cast_slice(&bytemuck::must_cast_slice::<_, u8>(&self.words)[..self.keys_len_bytes])
    }

    fn payload(&self) -> &[u8] {
        &bytemuck::must_cast_slice(&self.words)[self.payload_offset..]
    }

    fn keys_and_payload_mut<K: Key>(&mut self) -> (&mut [K], &mut [u8]) {
        let bytes = bytemuck::must_cast_slice_mut::<_, u8>(&mut self.words);
        let (keys, payload) = bytes.split_at_mut(self.payload_offset);
        (bytemuck::cast_slice_mut(&mut keys[..self.keys_len_bytes]), payload)
    }

    fn all_reduce(&mut self, communicator: &impl Communicator) -> Result<(), Error> {
        communicator.all_reduce_sum(bytemuck::must_cast_slice_mut(&mut self.words))
    }
}

impl<C: Communicator, E: Engine<Self>> ShardMemory<C, E> for HostMemory {
    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn workspace_bytes<K: Key>(
        _engine: &E,
        _call: &Call<'_, '_, K, Self>,
        _candidates: &CandidateLayout,
        _specs: &ShardSpecs,
    ) -> Result<usize, Error> {
        Ok(0)
    }

    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn prepare<K: Key>(
        _engine: &E,
        _call: &Call<'_, '_, K, Self>,
        _candidates: &CandidateLayout,
        _specs: &ShardSpecs,
    ) -> Result<ShardState, Error> {
        Ok(ShardState::default())
    }

    #[allow(private_interfaces, reason = "a sealed link between modules")]
    fn run<K: Key>(
        communicator: &C,
        engine: &E,
        call: Call<'_, '_, K, Self>,
        candidates: &CandidateLayout,
        prepared: &ShardState,
        specs: &ShardSpecs,
    ) -> Result<(), Error> {
        let width = candidates.payload().bytes();
        let mut all = HostItemBuffer::zeroed::<K>(candidates.total_slots(), width)?;
        let mut counts = None;
        if candidates.total_slots() > 0 {
            if let Some(samples) = candidates.samples() {
                let own = candidates.list_len(candidates.rank());
                let mut lists = HostItemBuffer::zeroed::<K>(candidates.segment_count() * own, width)?;
                let (keys, payload) = lists.keys_and_payload_mut::<K>();
                select_from_shard(engine, &call, candidates, &specs.local, keys, payload)?;
                prepared.begin_exchange();
                let sampled = exchange_samples::<K>(communicator, candidates, samples, &lists)?;
                let of_ranks = candidates.list_lengths();
                let ranking = Ranking::of(K::TYPE, call.direction, call.eligibility.nan_order);
                let row = (samples.lists * samples.max_per_list) as usize;
                let mut best = try_filled_vec(0, candidates.segment_count() * of_ranks.len())?;
                for (row, best) in sampled.keys::<K>().chunks_exact(row).zip(best.chunks_mut(of_ranks.len()))
                {
                    count_best_samples(row, samples, &of_ranks, ranking, best)?;
                }
                counts = Some(copy_candidates::<K>(candidates, samples, &best, &mut lists, &mut all)?);
            } else {
                let (keys, payload) = all.keys_and_payload_mut::<K>();
                if let Some(offsets) = candidates.shard_offset_words()? {
                    payload[..offsets.len() * 4].copy_from_slice(bytemuck::must_cast_slice(&offsets));
                }
                let own = candidates.first_local_slot();
                let (keys, payload) = (&mut keys[own..], &mut payload[own * width..]);
                select_from_shard(engine, &call, candidates, &specs.local, keys, payload)?;
            }
            prepared.begin_exchange();
            all.all_reduce(communicator)?;
        }
        let merging = candidates.merge_call(call, all.keys(), all.payload(), counts.as_deref());
        engine.run(merging, &specs.merge)
    }
}

/// Selects the items of this rank's shard.
fn select_from_shard<K: Key>(
    engine: &impl Engine<HostMemory>,
    call: &Call<'_, '_, K, HostMemory>,
    candidates: &CandidateLayout,
    spec: &EnvSpec,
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
    engine.run(candidates.local_selection_call(call, keys, payload), spec)
}

/// The samples of all ranks' lists, of which `lists` are this rank's: for each segment
/// [`RegularSamples::max_per_list`] places for each rank.
fn exchange_samples<K: Key>(
    communicator: &impl Communicator,
    candidates: &CandidateLayout,
    samples: RegularSamples,
    lists: &HostItemBuffer,
) -> Result<HostItemBuffer, Error> {
    let (rank, max_per_list, step) =
        (candidates.rank(), samples.max_per_list as usize, samples.step as usize);
    let row = samples.lists as usize * max_per_list;
    let mut sampled = HostItemBuffer::zeroed::<K>(candidates.segment_count() * row, 0)?;
    // An empty list has no samples.
    let lists = lists.keys::<K>().chunks_exact(candidates.list_len(rank).max(1));
    for (row, list) in sampled.keys_and_payload_mut::<K>().0.chunks_exact_mut(row).zip(lists) {
        let keys = list.iter().skip(step - 1).step_by(step);
        row[rank * max_per_list..].iter_mut().zip(keys).for_each(|(sample, key)| *sample = *key);
    }
    sampled.all_reduce(communicator)?;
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
        let directed = key.to_ordered_bits().to_u64() ^ ranking.direction.mask();
        directed.wrapping_add(ranking.shift) & K::TYPE.width().mask()
    };
    let places = row.chunks_exact(samples.max_per_list as usize).zip(lists).enumerate();
    let mut all = Vec::new();
    try_reserve(&mut all, row.len())?;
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
    candidates: &CandidateLayout,
    samples: RegularSamples,
    best: &[u32],
    lists: &mut HostItemBuffer,
    all: &mut HostItemBuffer,
) -> Result<Vec<u32>, Error> {
    let (own, row, width) =
        (candidates.list_len(candidates.rank()), candidates.row_len(), candidates.payload().bytes());
    let (from_keys, from_payload) = lists.keys_and_payload_mut::<K>();
    let (to_keys, to_payload) = all.keys_and_payload_mut::<K>();
    let segment = |(segment, best): (usize, &[u32])| {
        let parts = candidates
            .list_lengths()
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
    try_collect_vec(best.chunks(samples.lists as usize).enumerate().map(segment))
}
