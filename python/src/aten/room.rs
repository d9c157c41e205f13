//! Whether scratch memory fits, without asking torch's allocator for it.
//!
//! A call whose scratch memory does not fit may still succeed with torch's kernel. But an allocation that
//! fails calls the program's observers of a lack of memory, and older versions of torch log its frames. Their
//! stable interface does not tell what the allocator has cached, so only what it could still get counts.

use crate::engine::{is_capturing, keeping_context};
use cluster_topk::Gpu;
use std::cell::Cell;
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// So many bytes are not asked about. They come from torch's pool of small blocks, as small results do.
const SMALL: usize = 1 << 20;
/// The most that torch's allocator takes of a GPU beyond what it is asked for.
const ROUNDING: usize = 20 << 20;

/// For each GPU the bits of `set_per_process_memory_fraction`; torch counts at most 128.
static FRACTIONS: [AtomicU64; 128] = [const { AtomicU64::new(1f64.to_bits()) }; 128];

/// Takes note that torch may use only this share of a GPU, or of all.
pub(super) fn limit(fraction: f64, index: Option<usize>) {
    let gpus = FRACTIONS.iter().enumerate().filter(|&(each, _)| index.is_none_or(|index| index == each));
    gpus.for_each(|(_, bits)| bits.store(fraction.to_bits(), Ordering::Relaxed));
}

/// What the driver has said of a GPU.
#[derive(Clone, Copy)]
struct Answer {
    index: usize,
    when: Instant,
    free: usize,
    total: usize,
}

impl Answer {
    /// The bytes that torch can still get. All that is in use counts against its share.
    fn room(self) -> usize {
        let fraction = f64::from_bits(FRACTIONS[self.index].load(Ordering::Relaxed));
        let withheld = (self.total as f64 * (1.0 - fraction)) as usize;
        self.free.saturating_sub(withheld).saturating_sub(ROUNDING)
    }
}

thread_local! {
    static LAST_ANSWER: Cell<Option<Answer>> = const { Cell::new(None) };
}

/// Whether torch is expected to find so many `bytes` on that GPU, or on the host.
pub(super) fn has_room(gpu: Option<&Gpu>, bytes: usize) -> bool {
    match gpu {
        _ if bytes <= SMALL => true,
        Some(gpu) => has_room_on(gpu, bytes),
        None => {
            let mut trial = Vec::<u8>::new();
            let fits = trial.try_reserve_exact(bytes).is_ok();
            // The compiler may leave out an allocation that nothing uses.
            black_box(trial);
            fits
        }
    }
}

fn has_room_on(gpu: &Gpu, bytes: usize) -> bool {
    // Short calls in a loop do not each wait for the driver, as long as there is plenty.
    const RECENT: Duration = Duration::from_millis(1);
    const PLENTY: usize = 16;
    let context = gpu.stream().context();
    let index = context.ordinal();
    let recent = LAST_ANSWER.get().filter(|last| last.index == index && last.when.elapsed() < RECENT);
    // A graph has a pool of its own, and must get the kernels of its warm-up.
    if recent.is_some_and(|last| bytes <= last.room() / PLENTY) || is_capturing(gpu) {
        return true;
    }
    // If the driver fails, it does so again in the call, which reports it.
    let Ok(Ok((free, total))) = keeping_context(|| Ok(context.mem_get_info())) else { return true };
    let answer = Answer { index, when: Instant::now(), free, total };
    LAST_ANSWER.set(Some(answer));
    bytes <= answer.room()
}
