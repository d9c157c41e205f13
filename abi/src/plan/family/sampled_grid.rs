//! Blocks that keep the keys within a bound from a sample, without clusters: one for each segment, or a
//! cooperative group.

use crate::params::LaunchParams;
use crate::plan::cost::{BlockWork, Load, Model, Outline, Rows, Work};
use crate::plan::demand::Demand;
use crate::plan::device::DeviceLimits;
use crate::plan::launch::{Launch, LaunchShape};
use crate::plan::variant::{Family, Style};
use crate::policy::{GridMemory, GridPolicy, GridWorkspace, word_bytes};

const POLICY: GridPolicy = GridPolicy::DEFAULT;

/// Plans a launch that fills the GPU, or a smaller one if there are too few segments or keys. It serves every
/// demand.
pub(super) fn launch(style: Style, demand: &Demand, limits: &DeviceLimits) -> Launch {
    let word = word_bytes(demand.key_width);
    // Segments beyond the limit of a launch would have more output than a GPU has memory.
    let groups = demand.num_segments.clamp(1, i32::MAX as u64) as u32;
    // In a round each thread reads a vector of 16 bytes.
    let rounds = segment_bytes(demand).div_ceil(16 * u64::from(POLICY.threads));
    // To find the k-th key, each member takes two places of a buffer that has one for each thread.
    let most = limits.cooperating_blocks(groups.into()).min(POLICY.threads / 2);
    let members = u64::from(most).min(rounds).max(1) as u32;
    let Buffers { candidates, listed } = Buffers::of(demand, limits);

    let kernel = kernel_of!(demand, "sampled_cooperative");
    let shared_bytes = GridMemory::of(POLICY, word, candidates, listed).bytes;
    let shape = LaunchShape::of(groups * members, POLICY.threads, shared_bytes);
    let partitions = style == Style::Partition;
    let params = LaunchParams {
        groups,
        members,
        candidates,
        listed,
        partitions: partitions.into(),
        ..LaunchParams::NONE
    };
    let workspace = GridWorkspace::of(POLICY, word, groups, members, candidates);
    Launch {
        workspace_bytes: workspace.bytes(),
        zeroed_bytes: workspace.zeroed_bytes(),
        ..Launch::of(Family::SampledCooperative, kernel, shape, params, candidates)
    }
}

/// The length of a segment that the launch is sized for.
fn segment_len(demand: &Demand) -> u32 {
    demand.usual_len().max(demand.items())
}

fn segment_bytes(demand: &Demand) -> u64 {
    u64::from(segment_len(demand)) * u64::from(demand.key_width.bytes())
}

/// What a block has room for in shared memory.
struct Buffers {
    /// As many candidates as a sample is expected to leave of a segment, with a margin, or as many as shared
    /// memory holds. Then the last block that finishes a segment can take all of them.
    candidates: u32,
    /// The items of its list.
    listed: u32,
}

impl Buffers {
    fn of(demand: &Demand, limits: &DeviceLimits) -> Self {
        let k = demand.items();
        let len = segment_len(demand);
        let kept = u64::from(POLICY.candidates(demand.key_width.bytes(), k, len));

        // Unsorted items need no list. They get one unless it takes shared memory that the candidates need.
        let needed = kept.min(4 * u64::from(k));
        let lists_all = k <= GridPolicy::MAX_LISTED && room(demand, k, limits) >= needed;
        let listed = if lists_all { k } else { demand.sorted() };

        // Blocks that have a multiprocessor each can afford a margin. With it the sample may count only the
        // best key of each thread.
        let wanted = (3 * kept).min(len.into());
        let granted = wanted.min(room(demand, listed, limits)) as u32;
        // Items that one block sorts pass through the buffer of the candidates.
        let candidates = granted.max(demand.sorted()).max(POLICY.threads);
        Self { candidates, listed }
    }
}

/// The most candidates that fit the shared memory of a block beside a list of `listed` items.
fn room(demand: &Demand, listed: u32, limits: &DeviceLimits) -> u64 {
    let word = word_bytes(demand.key_width);
    let other_bytes = GridMemory::of(POLICY, word, 0, listed).bytes + 16;
    let candidate_bytes = if word > 4 { 12 } else { 8 };
    u64::from(limits.smem_per_block_optin_bytes.saturating_sub(other_bytes) / candidate_bytes)
}

pub(super) fn work(launch: &Launch, rows: Rows, demand: &Demand, limits: &DeviceLimits) -> Work {
    let LaunchParams { members, candidates: room, listed, partitions, .. } = launch.params;
    let load = Load::of(rows.count.saturating_mul(members.into()), 1, 1, limits);
    // One block takes a short row alone.
    let members = if rows.len <= 16 * POLICY.threads { 1 } else { members };
    let share = |count: u32| f64::from(count) / f64::from(members);
    let of_any = BlockWork {
        threads: POLICY.threads.into(),
        peers: (members - 1).into(),
        keys: share(rows.len),
        items: share(rows.items),
        sorted: demand.sorted().min(rows.items).into(),
        ..BlockWork::default()
    };
    // Up to half of what the sample may leave is a margin.
    let kept = POLICY.candidates(demand.key_width.bytes(), rows.items, rows.len).min(rows.len);
    let expected = (kept / 2).max(rows.items + rows.items / 4).min(rows.len);
    let (model, block) = if partitions != 0 {
        (Model::Partition, of_any)
    } else if share(expected) > room.into() {
        // The partition follows a filter whose candidates overflow.
        (Model::Partition, BlockWork { reread: of_any.keys, ..of_any })
    } else if rows.items > listed || expected > room {
        (Model::FilterOfMany, BlockWork { candidates: share(expected), ..of_any })
    } else {
        // The last block that finishes takes the candidates of all.
        let model = if members == 1 { Model::FilterAlone } else { Model::Filter };
        (model, BlockWork { candidates: expected.into(), items: rows.items.into(), ..of_any })
    };
    Work::of(model, (block, load), rows, demand, limits)
}

pub(super) fn outline(style: Style, rows: Rows, demand: &Demand, limits: &DeviceLimits) -> Outline {
    let filter = |model| (style != Style::Partition).then_some(model);
    let [alone, shared, of_many] = [Model::FilterAlone, Model::Filter, Model::FilterOfMany].map(filter);
    let most_members = limits.cooperating_blocks(demand.num_segments);
    Outline {
        models: [Some(Model::Partition), alone, shared, of_many, None],
        threads: POLICY.threads,
        width: 1,
        most_resident: 1,
        fewest_peers: 0,
        fewest_keys: rows.len / most_members,
        fewest_items: rows.items / most_members,
        most_in_flight: 16,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::key_order::KeyWidth;

    pub(in crate::plan::family) fn demand(segments: u64, size: u64, k: u64, sorts: bool) -> Demand {
        Demand { sorts, ..Demand::rows(KeyWidth::W32, segments, size, k) }
    }

    #[test]
    fn each_segment_has_a_group() {
        let blocks = |segments| {
            let plan = launch(Style::Usual, &demand(segments, 1 << 20, 2048, true), &DeviceLimits::H200);
            (plan.params.groups, plan.params.members)
        };
        assert_eq!([3, 67, 5000].map(blocks), [(3, 44), (67, 1), (5000, 1)]);
    }

    /// With 99 KiB a list of 4,096 items would leave room for fewer than 4,096 candidates, so that every
    /// segment would be read again.
    #[test]
    fn candidates_come_before_the_list() {
        let demand = Demand { key_width: KeyWidth::W64, ..demand(512, 1 << 17, 4096, false) };
        let small = DeviceLimits { smem_per_block_optin_bytes: 99 << 10, ..DeviceLimits::H200 };
        let plan = launch(Style::Usual, &demand, &small);
        assert!(plan.params.listed == 0 && plan.block_keys > 7000, "{plan:?}");
        assert_eq!(launch(Style::Usual, &demand, &DeviceLimits::H200).params.listed, 4096);
    }
}
