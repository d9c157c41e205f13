"""All code that depends on torch, except the public `ops` and `integrations`.

To support a new version of torch, start with `private.py`.

A call with tensors takes one of four dispatch paths, which `dispatch_paths.py` chooses:

| path | used for | module | what happens |
| --- | --- | --- | --- |
| direct | plain tensors | `framework.py` | The function calls the native module. |
| gradient | tensors that require grad | `gradient.py` | As on the direct path, but the results get an autograd node. |
| operator | compilers, transforms, modes | `operators/` | torch's dispatcher calls the native module. |
| sharded | a `DTensor` | `sharded/` | The function is called again, on this rank's rows or their candidates. |

All paths use `storage.py`, and all but the direct path use `calls/`. The gradient and operator paths share
`derivatives/`. The direct and gradient paths never import SymPy, Dynamo or Inductor: those imports take seconds, and
fail without a cache directory.

Four modules do not import torch, so any program can import them. `private.py` looks up torch's private names,
`probes.py` inspects values and traces, and `timing.py` and `variable.py` support the command-line tools.
"""
