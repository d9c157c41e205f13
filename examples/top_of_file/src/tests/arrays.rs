//! `.npy`, `.npz` and `.safetensors` files.

use super::{npy, refusal, run_into, top};
use safetensors::tensor::{Dtype, TensorView, serialize};
use std::io;

/// `save(array([[1, 2], [3, 0]], 'f4').T)`
pub(super) const TRANSPOSED: &[u8] = include_bytes!("../../cases/transposed.npy");
/// `savez(scores=[1.0, 2.0])`
pub(super) const ONE_ARRAY: &[u8] = include_bytes!("../../cases/one_array.npz");
/// `savez_compressed(scores=array([[1, 5, 2], [9, 3, 4]], 'f4').T, ids=array([7, 2**64 - 1, 8], 'u8'))`
const TWO_ARRAYS: &[u8] = include_bytes!("../../cases/two_arrays_deflated.npz");

/// `scores`, which is `[[[1.5, -2]], [[0.25, inf]]]` in bf16, and `flags`, three booleans.
pub(super) fn two_tensors() -> Vec<u8> {
    let scores = [0x3fc0u16, 0xc000, 0x3e80, 0x7f80].map(u16::to_le_bytes).concat();
    let tensors = [
        ("scores", TensorView::new(Dtype::BF16, vec![2, 1, 2], &scores).unwrap()),
        ("flags", TensorView::new(Dtype::BOOL, vec![3], &[0, 1, 0]).unwrap()),
    ];
    serialize(tensors, None).unwrap()
}

#[test]
fn the_last_dimension_is_a_row() {
    let file = |shape| npy("'|u1'", "False", shape, &[1, 2, 4, 3, 5, 6, 8, 7]);
    assert_eq!(top("a.npy", file("(2, 2, 2)"), "--k 1"), "0,0,1,2 1,0,0,4 2,0,1,6 3,0,0,8");
    assert_eq!(top("a.npy", file("(8,)"), "--k 1"), "0,0,6,8");
    assert!(refusal("a.npy", file("()"), "").starts_with("the array is a single number"));
}

#[test]
fn an_array_may_be_stored_column_by_column() {
    assert_eq!(top("a.npy", TRANSPOSED, "--k 1"), "0,0,1,3 1,0,0,2");
    // Entry [i, j, l] is byte i + 2 j + 6 l.
    let file = npy("'|u1'", "True", "(2, 3, 2)", &[10, 1, 12, 3, 4, 15, 6, 17, 8, 19, 20, 11]);
    assert_eq!(top("a.npy", file, "--k 1"), "0,0,0,10 1,0,0,12 2,0,1,20 3,0,1,17 4,0,1,19 5,0,0,15");
}

#[test]
fn an_array_may_be_big_endian() {
    assert_eq!(top("a.npy", npy("'>i2'", "False", "(2,)", &[0, 2, 1, 0]), ""), "0,0,1,256 0,1,0,2");
    let file = npy("'>f4'", "True", "(2, 2)", &[1f32, 2.0, 3.0, 0.0].map(f32::to_be_bytes).concat());
    assert_eq!(top("a.npy", file, "--k 1"), "0,0,1,3 1,0,0,2");
}

#[test]
fn an_archive_is_stored_or_deflated() {
    assert_eq!(top("a.npz", ONE_ARRAY, "--k 1"), "0,0,1,2");
    assert_eq!(top("a.npz", TWO_ARRAYS, "--k 1 --tensor scores"), "0,0,1,9 1,0,0,5 2,0,1,4");
    assert_eq!(top("a.npz", TWO_ARRAYS, "--k 1 --tensor ids"), "0,0,1,18446744073709551615");
    assert_eq!(
        refusal("a.npz", TWO_ARRAYS, ""),
        "name a tensor with --tensor; the file has:\n  ids\n  scores"
    );
}

#[test]
fn a_changed_entry_of_an_archive_is_noticed() {
    let mut file = ONE_ARRAY.to_vec();
    let one = file.windows(8).position(|bytes| bytes == 1f64.to_le_bytes()).unwrap();
    file[one] = 1;
    assert!(refusal("a.npz", file, "").contains("checksum"));
}

#[test]
fn a_tensor_is_read_by_its_name() {
    let file = two_tensors();
    assert_eq!(top("a.safetensors", &file, "--tensor scores"), "0,0,0,1.5 0,1,1,-2 1,0,1,inf 1,1,0,0.25");
    let refusal = |flags| refusal("a.safetensors", &file, flags);
    assert!(refusal("--tensor flags").starts_with("the entries are of type BOOL"));
    let (flags, scores) = ("\n  flags  BOOL [3]", "\n  scores  BF16 [2, 1, 2]");
    assert_eq!(refusal(""), format!("name a tensor with --tensor; the file has:{flags}{scores}"));
    assert_eq!(
        refusal("--tensor score"),
        format!("there is no tensor `score`; the file has:{scores}{flags}")
    );
}

#[test]
fn a_message_lists_some_tensors_of_many() {
    let view = || TensorView::new(Dtype::U8, vec![1; 100], &[0]).unwrap();
    let file = serialize((0..500).map(|i| (format!("{i}.{}", "x".repeat(300)), view())), None).unwrap();
    assert!(refusal("a.safetensors", &file, "").contains("and 480 more"));
    assert!(refusal("a.safetensors", &file, "--tensor 499").contains("has:\n  499.x"));
}

#[test]
fn an_array_is_held_once() {
    let data = vec![0; 3 << 20];
    let view = TensorView::new(Dtype::F64, vec![3, 1 << 17], &data).unwrap();
    for file in [serialize([("a", view)], None).unwrap(), npy("'<f8'", "True", "(3, 131072)", &data)] {
        let options = clap::Parser::parse_from(["top", "-"]);
        let read = || drop(crate::read::table(None, &mut &file[..], &options, &mut drop).unwrap());
        let peak = allocation_counter::measure(read).bytes_max;
        assert!((3 << 20..7 << 19).contains(&peak), "{peak}");
    }
}

#[test]
fn any_part_of_a_file_is_refused() {
    for (name, file, flags, causes) in [
        ("a.npy", TRANSPOSED, "", &["the header", "the file is truncated"][..]),
        ("a.npz", ONE_ARRAY, "", &["the archive"]),
        ("a.safetensors", &two_tensors(), "--tensor scores", &["the file is truncated"]),
    ] {
        for length in 0..file.len() {
            let message = refusal(name, &file[..length], flags);
            assert!(causes.iter().any(|cause| message.starts_with(cause)), "{name}, {length}: {message}");
        }
    }
}

#[test]
fn no_changed_byte_causes_a_panic() {
    for (file, flags) in
        [(TRANSPOSED, ""), (TWO_ARRAYS, "--tensor scores"), (&two_tensors(), "--tensor scores")]
    {
        for at in 0..file.len() {
            for byte in [0, b'9', 0xff] {
                let mut file = file.to_vec();
                file[at] = byte;
                run_into(&mut io::sink(), "a", &file, flags);
            }
        }
    }
}

#[test]
fn a_header_may_announce_anything() {
    let message = |descr: &str, shape: &str| refusal("a.npy", npy(descr, "False", shape, &[0; 12]), "");
    assert_eq!(message("'<i2'", "(9, 3)"), "the file is truncated: 124 bytes are required, it has 82");
    for shape in ["(4294967296, 4294967296)", "(4294967296, 4294967296, 0)", "[0x100000000, 0x100000000]"] {
        assert!(message("'<i2'", shape).contains("too large"), "{shape}");
    }
    assert!(message(&"[".repeat(9000), "(1,)").contains("records"));
    assert!(message("'|O'", "(100,)").contains("of type |O"));
    assert!(message(&format!("'{}", "x".repeat(9000)), "(1,)").starts_with("the header cannot be read"));

    let mut file = two_tensors();
    file[..8].fill(0xff);
    assert!(refusal("a.safetensors", file, "").contains("18446744073709551615 bytes are required"));
}
