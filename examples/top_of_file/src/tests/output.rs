//! What is selected, and where it goes.

use super::{answer, npy, run_into, top};
use std::{fs, io};

#[test]
fn a_nan_of_either_sign_is_the_largest() {
    for file in
        [include_bytes!("../../cases/nan_from_division.npy"), include_bytes!("../../cases/nan_literal.npy")]
    {
        assert_eq!(top("a.npy", file, "--k 1"), "0,0,1,NaN");
        assert_eq!(top("a.npy", file, "--k 1 --smallest"), "0,0,0,1");
    }
}

#[test]
fn nans_tie_whatever_their_sign_and_payload() {
    let halves = [0x7e00u16, 0xfe00, 0x7c00, 0x7e01].map(u16::to_le_bytes).concat();
    let singles = [0x7fc0_0000u32, 0xffc0_0000, 0x7f80_0000, 0x7fc0_0001].map(u32::to_le_bytes).concat();
    for (name, file) in [
        ("a.npy", npy("'<f2'", "False", "(4,)", &halves)),
        ("a.npy", npy("'<f4'", "False", "(4,)", &singles)),
        ("a.csv", b"nan,-nan,inf,NaN".into()),
    ] {
        assert_eq!(top(name, &file, ""), "0,0,0,NaN 0,1,1,NaN 0,2,3,NaN 0,3,2,inf");
        assert_eq!(top(name, &file, "--smallest"), "0,0,2,inf 0,1,0,NaN 0,2,1,NaN 0,3,3,NaN");
    }
}

#[test]
fn an_empty_file_gets_a_note() {
    for (name, file) in [
        ("a.csv", Vec::new()),
        ("a.npy", npy("'<f4'", "False", "(1099511627776, 0)", &[])),
        ("a.npy", npy("'<f4'", "False", "(0, 1099511627776)", &[])),
    ] {
        let note = format!("note: {name}: the file is empty: it holds no numbers\n");
        assert_eq!(answer(name, file, ""), (String::new(), note));
    }
}

#[test]
fn a_closed_pipe_is_no_error_but_a_full_disk_is() {
    let (reader, mut writer) = io::pipe().unwrap();
    drop(reader);
    assert_eq!(run_into(&mut writer, "a.csv", b"1,2,3", ""), (true, String::new()));

    let (succeeded, message) = run_into(&mut &mut [0u8; 4][..], "a.csv", b"1,2,3", "");
    assert!(!succeeded && message.starts_with("error: standard output: "), "{message}");
}

#[test]
fn small_integers_of_a_text_are_written_as_floats() {
    let folder = tempfile::tempdir().unwrap();
    let flags = format!("--k 1 --npy {}", folder.path().display());
    assert!(run_into(&mut io::sink(), "a.csv", b"3,1,2\n-1,5,4\n", &flags).0);
    let read = |name| npyz::NpyFile::new(fs::File::open(folder.path().join(name)).unwrap()).unwrap();
    assert_eq!(read("values.npy").shape(), [2, 1]);
    assert_eq!(read("values.npy").into_vec::<f64>().unwrap(), [3.0, 5.0]);
    assert_eq!(read("indices.npy").into_vec::<u32>().unwrap(), [0, 1]);
}
