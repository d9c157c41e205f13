//! Runs sharded calls on buffers in host memory, in the [steps](super#how-it-works) that the module
//! documentation lists. [`candidates`](super::candidates) defines the *candidate buffer*, the *lists* that a
//! rank selects, and the *merge*.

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

/// A host buffer that holds the keys of some items, followed by their payloads (values or indices).
struct HostItemBuffer {
    /// The elements are `u128`s, so that the buffer is aligned for every key and index type.
    storage: Vec<u128>,
    /// The offset of the payloads, in bytes.
    payload_offset: usize,
    /// The size of the keys in bytes, without the padding that aligns the payloads.
    keys_len_bytes: usize,
}

impl HostItemBuffer {
    /// Allocates `count` zeroed items, each with a payload of `payload_bytes` bytes.
    fn zeroed<K: Key>(count: usize, payload_bytes: usize) -> Result<Self, Error> {
        let payload_offset = aligned_array_bytes(count, size_of::<K>());
        let storage = try_filled_vec(0, (payload_offset + count * payload_bytes).div_ceil(BUFFER_ALIGN))?;
        Ok(Self { storage, payload_offset, keys_len_bytes: count * size_of::<K>() })
    }

    fn keys<K: Key>(&self) -> &[K] {
        bytemuck::cast_slice(&bytemuck::must_cast_slice::<_, u8>(&self.storage)[..self.keys_len_bytes])
    }

    /// Returns the payloads, followed by the padding at the end of the buffer.
    fn payload(&self) -> &[u8] {
        &bytemuck::must_cast_slice(&self.storage)[self.payload_offset..]
    }

    fn keys_and_payload_mut<K: Key>(&mut self) -> (&mut [K], &mut [u8]) {
        let bytes = bytemuck::must_cast_slice_mut::<_, u8>(&mut self.storage);
        let (keys, payload) = bytes.split_at_mut(self.payload_offset);
        (bytemuck::cast_slice_mut(&mut keys[..self.keys_len_bytes]), payload)
    }

    /// Replaces the buffer's contents with their sum over all ranks.
    fn all_reduce(&mut self, communicator: &impl Communicator) -> Result<(), Error> {
        communicator.all_reduce_sum(bytemuck::must_cast_slice_mut(&mut self.storage))
    }
}

impl<C: Communicator, E: Engine<Self>> ShardMemory<C, E> for HostMemory {
    #[allow(private_interfaces, reason = "only this crate uses this hidden method")]
    fn workspace_bytes<K: Key>(
        _engine: &E,
        _call: &Call<'_, '_, K, Self>,
        _layout: &CandidateLayout,
        _specs: &ShardSpecs,
    ) -> Result<usize, Error> {
        Ok(0)
    }

    #[allow(private_interfaces, reason = "only this crate uses this hidden method")]
    fn prepare<K: Key>(
        _engine: &E,
        _call: &Call<'_, '_, K, Self>,
        _layout: &CandidateLayout,
        _specs: &ShardSpecs,
    ) -> Result<ShardState, Error> {
        Ok(ShardState::default())
    }

    #[allow(private_interfaces, reason = "only this crate uses this hidden method")]
    fn run<K: Key>(
        communicator: &C,
        engine: &E,
        call: Call<'_, '_, K, Self>,
        layout: &CandidateLayout,
        state: &ShardState,
        specs: &ShardSpecs,
    ) -> Result<(), Error> {
        let payload_bytes = layout.payload().bytes();
        let mut candidates = HostItemBuffer::zeroed::<K>(layout.total_slots(), payload_bytes)?;
        let mut candidate_counts = None;
        if layout.total_slots() > 0 {
            if let Some(scheme) = layout.samples() {
                let list_len = layout.list_len(layout.rank());
                let mut lists =
                    HostItemBuffer::zeroed::<K>(layout.segment_count() * list_len, payload_bytes)?;
                let (keys, payload) = lists.keys_and_payload_mut::<K>();
                select_from_shard(engine, &call, layout, &specs.local, keys, payload)?;
                state.begin_exchange();
                let sample_keys = exchange_samples::<K>(communicator, layout, scheme, &lists)?;
                let list_lengths = layout.list_lengths();
                let ranking = Ranking::of(K::TYPE, call.direction, call.eligibility.nan_order);
                // `scheme.lists` is the number of ranks, because each rank has one list per segment.
                let samples_per_segment = (scheme.lists * scheme.max_per_list) as usize;
                let mut best_sample_counts = try_filled_vec(0, layout.segment_count() * list_lengths.len())?;
                let sample_rows = sample_keys.keys::<K>().chunks_exact(samples_per_segment);
                for (sample_row, counts) in sample_rows.zip(best_sample_counts.chunks_mut(list_lengths.len()))
                {
                    count_best_samples(sample_row, scheme, &list_lengths, ranking, counts)?;
                }
                candidate_counts = Some(copy_candidates::<K>(
                    layout,
                    scheme,
                    &best_sample_counts,
                    &mut lists,
                    &mut candidates,
                )?);
            } else {
                let (keys, payload) = candidates.keys_and_payload_mut::<K>();
                // Rank 0 supplies the shard offsets, which the all-reduce adds to the other ranks' indices.
                if let Some(offsets) = layout.shard_offset_words()? {
                    payload[..offsets.len() * 4].copy_from_slice(bytemuck::must_cast_slice(&offsets));
                }
                let first_slot = layout.first_local_slot();
                let (keys, payload) = (&mut keys[first_slot..], &mut payload[first_slot * payload_bytes..]);
                select_from_shard(engine, &call, layout, &specs.local, keys, payload)?;
            }
            state.begin_exchange();
            candidates.all_reduce(communicator)?;
        }
        let merge =
            layout.merge_call(call, candidates.keys(), candidates.payload(), candidate_counts.as_deref());
        engine.run(merge, &specs.merge)
    }
}

/// Selects the best items of this rank's shard, and writes their keys to `keys_out` and their payloads to
/// `payload_out`.
fn select_from_shard<K: Key>(
    engine: &impl Engine<HostMemory>,
    call: &Call<'_, '_, K, HostMemory>,
    layout: &CandidateLayout,
    spec: &EnvSpec,
    keys_out: &mut [K],
    payload_out: &mut [u8],
) -> Result<(), Error> {
    let width = layout.payload().bytes();
    // Cut off the padding at the end of the buffer.
    let output = &mut payload_out[..keys_out.len() * width];
    let payload = match &call.payload {
        PayloadOut::None => PayloadOut::None,
        PayloadOut::Values { input, .. } => PayloadOut::Values { width, input: *input, output },
        PayloadOut::Index(IndexOut::I64(_)) => {
            PayloadOut::Index(IndexOut::I64(bytemuck::cast_slice_mut(output)))
        }
        // Every index is below 2^31, so an `i32` index has the same bits as a `u32`.
        PayloadOut::Index(_) => PayloadOut::Index(IndexOut::U32(bytemuck::cast_slice_mut(output))),
    };
    engine.run(layout.local_selection_call(call, keys_out, payload), spec)
}

/// Samples this rank's sorted `lists`, and exchanges the samples with the other ranks. The result has one row
/// per segment, with [`RegularSamples::max_per_list`] slots for each rank.
fn exchange_samples<K: Key>(
    communicator: &impl Communicator,
    layout: &CandidateLayout,
    scheme: RegularSamples,
    lists: &HostItemBuffer,
) -> Result<HostItemBuffer, Error> {
    let rank = layout.rank();
    let max_per_list = scheme.max_per_list as usize;
    let step = scheme.step as usize;
    let row_len = scheme.lists as usize * max_per_list;
    let payload_bytes = 0;
    let mut sample_keys = HostItemBuffer::zeroed::<K>(layout.segment_count() * row_len, payload_bytes)?;
    // `chunks_exact` rejects a size of 0. If the lists are empty, a size of 1 yields no chunks either.
    let lists = lists.keys::<K>().chunks_exact(layout.list_len(rank).max(1));
    for (row, list) in sample_keys.keys_and_payload_mut::<K>().0.chunks_exact_mut(row_len).zip(lists) {
        // Each sample is the last of `step` items.
        let keys = list.iter().skip(step - 1).step_by(step);
        row[rank * max_per_list..].iter_mut().zip(keys).for_each(|(sample, key)| *sample = *key);
    }
    sample_keys.all_reduce(communicator)?;
    Ok(sample_keys)
}

/// Finds the [`RegularSamples::samples_for_k`] best samples of one segment, and adds to `counts[rank]` how
/// many of them came from each rank.
///
/// Among equal samples, those of the lower rank are preferred, because their items have the lower indices.
fn count_best_samples<K: Key>(
    sample_row: &[K],
    scheme: RegularSamples,
    list_lengths: &[u32],
    ranking: Ranking,
    counts: &mut [u32],
) -> Result<(), Error> {
    // Maps a key to an unsigned integer, such that the best key is the smallest. The XOR reverses the order
    // when selecting the largest keys, and adding `ranking.shift` moves the NaNs to the requested end.
    let ordered_key = move |key: &K| {
        let directed = key.to_ordered_bits().to_u64() ^ ranking.direction.mask();
        directed.wrapping_add(ranking.shift) & K::TYPE.width().mask()
    };
    let slots_by_rank = sample_row.chunks_exact(scheme.max_per_list as usize).zip(list_lengths).enumerate();
    let mut keys_and_ranks = Vec::new();
    try_reserve(&mut keys_and_ranks, sample_row.len())?;
    for (rank, (slots, &list_len)) in slots_by_rank {
        let used_slots = &slots[..scheme.count_in_list(list_len) as usize];
        keys_and_ranks.extend(used_slots.iter().map(|key| (ordered_key(key), rank)));
    }
    let best_count = scheme.samples_for_k as usize;
    // There are enough samples, because `CandidateLayout` would not have chosen to exchange them otherwise.
    keys_and_ranks.select_nth_unstable(best_count - 1);
    keys_and_ranks[..best_count].iter().for_each(|(_, rank)| counts[*rank] += 1);
    Ok(())
}

/// Copies this rank's candidates to its slots in `candidates`. They are the leading items of each of its
/// `lists` that can still be among the `k` best. Returns each segment's total number of candidates, over all
/// ranks.
///
/// `best_sample_counts` has one row per segment, with each rank's count from [`count_best_samples`].
fn copy_candidates<K: Key>(
    layout: &CandidateLayout,
    scheme: RegularSamples,
    best_sample_counts: &[u32],
    lists: &mut HostItemBuffer,
    candidates: &mut HostItemBuffer,
) -> Result<Vec<u32>, Error> {
    let local_list_len = layout.list_len(layout.rank());
    let row_len = layout.row_len();
    let payload_bytes = layout.payload().bytes();
    let (from_keys, from_payload) = lists.keys_and_payload_mut::<K>();
    let (to_keys, to_payload) = candidates.keys_and_payload_mut::<K>();
    let copy_segment = |(segment, best_sample_counts): (usize, &[u32])| {
        let counts_by_rank: Vec<u32> = layout
            .list_lengths()
            .into_iter()
            .zip(best_sample_counts)
            .map(|(list_len, &best_in_list)| scheme.candidates_in_list(list_len, best_in_list))
            .collect();
        let offset_in_row: u32 = counts_by_rank[..layout.rank()].iter().sum();
        let from = segment * local_list_len;
        let to = segment * row_len + offset_in_row as usize;
        let count = counts_by_rank[layout.rank()] as usize;
        to_keys[to..][..count].copy_from_slice(&from_keys[from..][..count]);
        to_payload[to * payload_bytes..][..count * payload_bytes]
            .copy_from_slice(&from_payload[from * payload_bytes..][..count * payload_bytes]);
        counts_by_rank.iter().sum()
    };
    try_collect_vec(best_sample_counts.chunks(scheme.lists as usize).enumerate().map(copy_segment))
}
