//! Where the bytes come from, and how their format is told.

use super::arrays::{ONE_ARRAY, TRANSPOSED, two_tensors};
use super::{refusal, top};
use crate::options::Options;
use clap::Parser;
use std::io;
use std::process::ExitCode;

fn output(arguments: &[&str], mut stdin: &[u8]) -> String {
    let options = Options::try_parse_from([&["top", "--k", "1"], arguments].concat()).unwrap();
    let mut stdout = Vec::new();
    assert_eq!(crate::run(&options, &mut stdin, &mut stdout, &mut io::stderr()), ExitCode::SUCCESS);
    String::from_utf8(stdout).unwrap()
}

#[test]
fn standard_input_may_have_any_format() {
    assert_eq!(output(&["-"], b"1,2\n"), "row,rank,index,key\n0,0,1,2\n");
    assert_eq!(output(&["-"], TRANSPOSED), "row,rank,index,key\n0,0,1,3\n1,0,0,2\n");
    assert_eq!(output(&["-"], ONE_ARRAY), "row,rank,index,key\n0,0,1,2\n");
    assert_eq!(
        output(&["-", "--tensor", "scores"], &two_tensors()),
        "row,rank,index,key\n0,0,0,1.5\n1,0,1,inf\n"
    );
}

/// As a shell passes `<(command)`.
#[cfg(target_os = "linux")]
#[test]
fn a_path_may_name_a_pipe() {
    use std::io::Write;
    use std::os::fd::AsRawFd;
    let (reader, mut writer) = io::pipe().unwrap();
    writer.write_all(ONE_ARRAY).unwrap();
    drop(writer);
    assert_eq!(output(&[&format!("/dev/fd/{}", reader.as_raw_fd())], b""), "row,rank,index,key\n0,0,1,2\n");
}

#[test]
fn the_contents_decide_and_then_the_name() {
    for name in ["UPPER.CSV", "a.txt", "a"] {
        assert_eq!(top(name, "1,2\n", "--k 1"), "0,0,1,2");
        assert_eq!(top(name, ONE_ARRAY, "--k 1"), "0,0,1,2");
    }
    assert_eq!(
        refusal("A.NPY", "1,2,3,4,5,6,7\n", ""),
        "the header cannot be read: it is not that of a .npy file"
    );
    assert!(refusal("a.csv", "1,2\n", "--tensor a").starts_with("--tensor is for"));
}
