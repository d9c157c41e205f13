// CUDA errors: a function that measures answers with a negative time, and leaves the reason in `last_error`.
#pragma once
#include <cuda_runtime.h>

#include <cstdio>

inline char last_error[512];

inline bool failed(cudaError_t status, const char* what) {
    if (status == cudaSuccess) {
        return false;
    }
    snprintf(last_error, sizeof last_error, "%s: %s", what, cudaGetErrorString(status));
    return true;
}

// Returns -1 from the function around it if the call fails.
#define TRY(call)                  \
    do {                           \
        if (failed(call, #call)) { \
            return -1.0;           \
        }                          \
    } while (0)
