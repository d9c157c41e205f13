//! Files as they should be, and files that are not.

use crate::error::ReadError;
use crate::read;
use crate::table::{Entries, Table};
use cluster_topk::half::bf16;
use npyz::{Order, WriterBuilder};
use safetensors::tensor::{Dtype, TensorView, serialize};
use std::io::Cursor;

fn npy_file(shape: &[u64], order: Order, entries: impl IntoIterator<Item = i16>) -> Vec<u8> {
    let mut file = Vec::new();
    let options = npyz::WriteOptions::new().default_dtype().shape(shape).order(order).writer(&mut file);
    let mut writer = options.begin_nd().unwrap();
    writer.extend(entries).unwrap();
    writer.finish().unwrap();
    file
}

fn read_npy(file: &[u8]) -> Result<Table, ReadError> {
    read::npy(Cursor::new(file), file.len() as u64)
}

/// Two tensors: `scores`, 2 × 2 × 1 of bf16, and `flags`, three booleans.
fn safetensors_file() -> Vec<u8> {
    let scores: Vec<u8> = [1.5, -2.0, f32::INFINITY, 0.25]
        .into_iter()
        .flat_map(|score| bf16::from_f32(score).to_le_bytes())
        .collect();
    let tensors = [
        ("scores", TensorView::new(Dtype::BF16, vec![2, 2, 1], &scores).unwrap()),
        ("flags", TensorView::new(Dtype::BOOL, vec![3], &[0, 1, 0]).unwrap()),
    ];
    serialize(tensors, None).unwrap()
}

fn read_safetensors(file: &[u8], name: Option<&str>) -> Result<Table, ReadError> {
    read::safetensors(Cursor::new(file), file.len() as u64, name)
}

#[test]
fn the_last_dimension_is_a_row() {
    let table = read_npy(&npy_file(&[2, 3, 4], Order::C, 0..24)).unwrap();
    assert_eq!((table.shape.leading, table.shape.rows, table.shape.columns), (vec![2, 3], 6, 4));
    assert_eq!(table.entries, Entries::I16((0..24).collect()));

    let table = read_npy(&npy_file(&[4], Order::Fortran, 0..4)).unwrap();
    assert_eq!((table.shape.leading, table.shape.rows, table.shape.columns), (vec![], 1, 4));

    let error = read_npy(&npy_file(&[], Order::C, [7])).unwrap_err();
    assert!(matches!(error, ReadError::NoDimension), "{error}");
}

#[test]
fn columns_are_refused_unless_they_are_rows() {
    let error = read_npy(&npy_file(&[2, 3], Order::Fortran, 0..6)).unwrap_err();
    assert!(matches!(error, ReadError::ColumnByColumn), "{error}");
    let table = read_npy(&npy_file(&[1, 3], Order::Fortran, 0..3)).unwrap();
    assert_eq!((table.shape.rows, table.shape.columns), (1, 3));
}

#[test]
fn any_part_of_a_file_is_refused() {
    let file = npy_file(&[2, 3], Order::C, 0..6);
    for length in 0..file.len() {
        let error = read_npy(&file[..length]).unwrap_err();
        assert!(matches!(error, ReadError::Header(_) | ReadError::Truncated { .. }), "{length}: {error}");
    }
    let file = safetensors_file();
    for length in 0..file.len() {
        let error = read_safetensors(&file[..length], Some("scores")).unwrap_err();
        assert!(matches!(error, ReadError::Truncated { .. }), "{length}: {error}");
    }
}

#[test]
fn a_header_may_announce_anything() {
    let file = npy_file(&[2, 3], Order::C, 0..6);
    let shape = file.windows(3).position(|text| text == b"(2,").unwrap();
    let mut larger = file.clone();
    larger[shape + 1] = b'9';
    let error = read_npy(&larger).unwrap_err();
    let (required, given) = (larger.len() as u64 + 7 * 3 * 2, larger.len() as u64);
    assert_eq!(error.to_string(), ReadError::Truncated { required, given }.to_string());

    let mut file = safetensors_file();
    file[..8].fill(0xff);
    let error = read_safetensors(&file, None).unwrap_err();
    assert!(matches!(error, ReadError::Truncated { required: u64::MAX, .. }), "{error}");
}

#[test]
fn a_tensor_is_read_by_its_name() {
    let file = safetensors_file();
    let table = read_safetensors(&file, Some("scores")).unwrap();
    assert_eq!((table.shape.leading, table.shape.rows, table.shape.columns), (vec![2, 2], 4, 1));
    assert_eq!(table.entries, Entries::Bf16([1.5, -2.0, f32::INFINITY, 0.25].map(bf16::from_f32).into()));

    let error = read_safetensors(&file, Some("flags")).unwrap_err();
    assert!(matches!(&error, ReadError::Type(name) if name == "BOOL"), "{error}");
    let tensors = "the file has:\n  flags  BOOL [3]\n  scores  BF16 [2, 2, 1]";
    let error = read_safetensors(&file, None).unwrap_err();
    assert_eq!(error.to_string(), format!("name a tensor with --tensor; {tensors}"));
    let error = read_safetensors(&file, Some("score")).unwrap_err();
    assert_eq!(error.to_string(), format!("there is no tensor `score`; {tensors}"));
}

#[test]
fn csv_errors_name_the_place() {
    let table = read::csv(&b"1, nan\n-0.0, 2e3\n"[..]).unwrap();
    assert_eq!((table.shape.rows, table.shape.columns), (2, 2));
    let error = read::csv(&b"1,2\n3,x\n"[..]).unwrap_err();
    assert_eq!(error.to_string(), "line 2, column 2: `x` is not a number");
    let error = read::csv(&b"1,2\n3\n"[..]).unwrap_err();
    assert!(matches!(error, ReadError::Csv(_)), "{error}");
}
