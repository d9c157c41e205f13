"""The cases of `formulas.py`.

Each pairs a fused call with its "formulas": equivalents that a user could write in a few lines of torch around this
package's `topk`.
"""
