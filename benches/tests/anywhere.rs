//! Tests the generator of the documentation's table of random calls.

use cluster_topk_benches::report::anywhere::table;

const FILE: &str = "\
# machine: a GPU, torch 2.11
# commit: 1234567
function,case,dtype,rows,length,k,ours,torch,verdict,number
topk,sorted,float32,8,256,8,1.00,16.00,right,0
sample,plain,bfloat16,3,100,0,10.40,10.00,right,1
topk,unsorted 1x9x2 dim 1,int64,2,9,1,4.00,1.00,right,2
";

#[test]
fn each_function_has_its_mean_its_losses_and_its_worst_call() {
    assert_eq!(
        Vec::from_iter(table(FILE).unwrap().lines().skip(2)),
        [
            "| `sample` | 1 | **0.96** | 0 (0.0 %) | 0.96: bfloat16 3 × 100, plain |",
            "| `topk` | 2 | **2.00** | 1 (50.0 %) | 0.25: int64 2 × 9, 1, unsorted 1x9x2 dim 1 |",
            "",
            "[These calls](../python/benches/h200-anywhere.csv) were compared with plain PyTorch code (a GPU, torch 2.11, \
             commit 1234567). A call counts as slower if it takes over 5 % longer.",
        ]
    );
}

#[test]
fn only_a_described_run_of_right_calls_is_shown() {
    let error = |text: &str| table(text).unwrap_err().to_string();
    assert_eq!(error(&FILE.replace("1234567", "")), "it needs a line `# commit: …`");
    let wrong = FILE.replace("4.00,1.00,right", ",,WRONG");
    assert_eq!(error(&wrong), "call 2 has the verdict `WRONG`, or no times");
    assert_eq!(error(FILE.split("topk,").next().unwrap()), "it has no calls");
}
