//! Released names that are deprecated, as programs use them.
#![allow(deprecated, reason = "they keep working")]

use cluster_topk::Direction;
use cluster_topk::gpu::PolicyError;
use cluster_topk_abi::arch::ComputeCapability;
use cluster_topk_abi::key_order::{KeyBits, KeyWidth};
use cluster_topk_abi::layout::TileGeometry;

#[test]
fn orders() {
    assert_eq!(Direction::ALL.map(Direction::reversed), [Direction::Smallest, Direction::Largest]);
    let widths = [0, 1, 2, 3, 4, 8, 16].map(|bytes| KeyWidth::from_bytes(bytes).map(KeyWidth::bytes));
    assert_eq!(widths, [None, Some(1), Some(2), None, Some(4), Some(8), None]);
    assert_eq!([0xABCDu16.digit(8, 0xF), 0xABCDu16.digit(16, 0xF), u64::MAX.digit(64, 1)], [0xB, 0, 0]);
    assert_eq!([1u8.precedes(2, 0), 1u8.precedes(2, !0), 1u8.precedes(1, 0)], [true, false, false]);
}

#[test]
fn errors_and_capabilities() {
    assert!(matches!(PolicyError::MaxResidentChunks, PolicyError::MaxSlots));
    assert!(PolicyError::CopyItemsPerThread(65).to_string().ends_with("not 65"));
    for text in ["9.0", "90", "sm_90", "sm_90a", "compute_90"] {
        assert_eq!(text.parse(), Ok(ComputeCapability::new(9, 0)), "{text}");
    }
    assert!(["", "9", "+9.0", "9.10"].iter().all(|text| text.parse::<ComputeCapability>().is_err()));
}

#[test]
fn slots() {
    let tile = TileGeometry {
        fixed_bytes: 100,
        chunk_bytes: 1024,
        load_align_bytes: 128,
        key_bytes: 4,
        key_align_bytes: 4,
    };
    assert_eq!(
        [tile.slot_align_bytes(), tile.slots_base(32), tile.worst_case_slots_offset()],
        [128, 256, 224]
    );
    assert_eq!(tile.worst_case_chunks_per_rank(5 * 256, 4), 2);
    assert_eq!(
        [tile.bytes_for_slots(2), tile.bytes_for_block_keys(257), tile.bytes_for_segment(5 * 256, 4)],
        [224 + 2048; 3]
    );
}

#[test]
fn parameters_in_buffers() {
    use cluster_topk::sampling::{Draw, Parameter, sample};
    let (logits, mut tokens) = ([0.0f32, 1.0, /*  */ 1.0, 0.0], [0; 2]);
    let draw = Draw { seed: Parameter::rows(&[1, 2]), position: 0 };
    let sampling = sample(cluster_topk::Segments::rows(&logits, 2, 2), 2, draw, &mut tokens);
    sampling.temperature(Parameter::shared(&[0.0])).run(&cluster_topk::Env::cpu()).unwrap();
    assert_eq!(tokens, [1, 0]);
}
