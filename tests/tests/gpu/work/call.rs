//! A configurable selection call whose work the emulated driver counts.

use super::counts::{Work, counted, counting};
use cluster_topk::args::Argument;
use cluster_topk::cudarc::driver::{CudaSlice, CudaStream};
use cluster_topk::prelude::*;
use cluster_topk::requirement::{Contract, OutputOrdering};
use cluster_topk::{Gpu, Mask, NanOrder, PageTable};
use cluster_topk_abi::plan::{Family, ServingMode, Variant};
use cluster_topk_tests::check::assert_are_best;
use cluster_topk_tests::generators::{rng, standard_normal};
use std::sync::Arc;

/// A call for the `k` largest keys of each row, and their indices.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call<'a> {
    pub(super) rows: usize,
    pub(super) pitch: usize,
    pub(super) k: usize,
    /// The length of all rows, if it is passed in device memory. Otherwise the length is `pitch`.
    pub(super) length: Option<usize>,
    /// The names of the options to apply, which [`Self::work`] lists.
    pub(super) options: &'a [&'a str],
    /// The family to force, and the number of SMs that the planner may use.
    pub(super) forced: Option<(Family, u32)>,
    /// The variant to force.
    pub(super) variant: Option<Variant>,
    pub(super) mode: ServingMode,
}

impl Call<'_> {
    pub(super) const fn plain(rows: usize, pitch: usize, k: usize) -> Self {
        Self {
            rows,
            pitch,
            k,
            length: None,
            options: &[],
            forced: None,
            variant: None,
            mode: ServingMode::Default,
        }
    }

    /// Runs the call, and returns its work. `key` maps an index in the row and a standard normal number to a
    /// key. The result is checked only if the call has no options.
    pub(super) fn work(self, stream: &Arc<CudaStream>, mut key: impl FnMut(usize, f32) -> f32) -> Work {
        let Self { rows, pitch, k, length, options, forced, variant, mode } = self;
        let (rng, len) = (&mut rng(3), length.unwrap_or(pitch));
        let mut normal = || standard_normal(rng);
        let mut host = vec![0.0; rows * pitch];
        host.chunks_mut(pitch).for_each(|row| (0..len).for_each(|index| row[index] = key(index, normal())));
        let (keys, lengths) =
            (stream.clone_htod(&host).unwrap(), stream.clone_htod(&vec![len as i32; rows]).unwrap());
        let (words, pages) = (pitch.div_ceil(32), pitch.div_ceil(64) + 1);
        let [mask, table] =
            [words, pages].map(|pitch| stream.clone_htod(&vec![0x5a5a_1234u32; rows * pitch]).unwrap());
        let [mut indices, mut raw, mut better, mut counts] =
            [k, k, 1, 1].map(|each| stream.alloc_zeros::<u32>(rows * each).unwrap());
        let (mut kth, mut workspace) =
            (stream.alloc_zeros::<f32>(rows).unwrap(), stream.alloc_zeros::<u8>(16 << 20).unwrap());

        let size =
            length.map_or(pitch.lower(), |_| DeferredSequence::new(&lengths).bounds(0..=pitch).lower());
        let segments = Segments::rows(&keys, rows, size)
            .pitch(pitch)
            .next_n(if options.contains(&"next_n") { 3 } else { 1 });
        let mut request = max_indices(segments, k, &mut indices);
        let mut contract = Contract::WEAKEST;
        let has = |option| options.contains(&option);
        macro_rules! add {
            ($($option:literal => $method:ident($($argument:expr),*),)*) => {
                $(if has($option) { request = request.$method($($argument),*); })*
            };
        }
        add! {
            "mask" => mask(Mask::rows(&mask, words)),
            "first" => always_first(4),
            "last" => always_last(3),
            "nans" => nan_order(NanOrder::Last),
            "kth" => kth_keys(&mut kth),
            "better" => better_counts(&mut better),
            "offsets" => index_offsets(5),
            "pages" => paged(PageTable::rows(&table, pages), 64),
            "fill" => fill_with(u32::MAX),
            "raw" => raw_indices(&mut raw),
            "counts" => item_counts(&mut counts),
            "skip" => skip_negative_infinity(),
            "magnitude" => by_magnitude(),
        }
        if has("by index") {
            contract.ordering = OutputOrdering::SortedByIndex;
        }
        let force =
            |gpu: Gpu, (family, most)| gpu.with_variant(family).with_max_multiprocessors(most).unwrap();
        let gpu = variant.into_iter().fold(counting(stream).with_variant(mode), Gpu::with_variant);
        let env = Env::gpu(forced.into_iter().fold(gpu, force)).require_contract(contract).unwrap();
        let bytes = request.workspace_bytes(&env).unwrap();
        let work = counted(stream, &keys, || request.workspace(&mut workspace).run(&env).unwrap());

        let indices = stream.clone_dtoh(&indices).unwrap();
        for (row, indices) in host.chunks(pitch).zip(indices.chunks(k)).filter(|_| options.is_empty()) {
            assert_are_best(&row[..len], &indices[..k.min(len)]);
        }
        Work { workspace: bytes, ..work }
    }

    /// Runs the call on standard normal keys, and returns its work.
    pub(super) fn of_normal_keys(self, stream: &Arc<CudaStream>) -> Work {
        self.work(stream, |_, normal| normal)
    }
}

/// Returns `count` standard normal floats on the device.
pub(super) fn logits(stream: &Arc<CudaStream>, count: usize) -> CudaSlice<f32> {
    let rng = &mut rng(3);
    let normal = |_| standard_normal(rng);
    stream.clone_htod(&Vec::from_iter((0..count).map(normal))).unwrap()
}
