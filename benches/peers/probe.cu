// Ours, and no peer: how short can the indexer's paged call be if the keys stay in registers and nothing else
// is served? It makes one pass, so it is wrong if more than `RANKED` keys share the bucket of the k-th, which
// the check then reports.
//
// `probe-lean3-v4-t512-w16` has 512 threads with 4 vectors each, in clusters of 16. The digit is the sum of
// what it loads without waiting for the length: 1 keys, 2 the page table. `probe-fixed3` also knows the range
// of the keys, which shows what the exchange of extremes costs. `probe-empty` is a kernel that does nothing.
#include <cooperative_groups.h>

#include "paged.cuh"

namespace cg = cooperative_groups;

constexpr unsigned ALL = ~0u, BUCKETS = 1024, RANKED = 256;
enum : unsigned { EARLY_KEYS = 1, EARLY_PAGES = 2, FIXED_RANGE = 4 };

struct Call {
    const float* keys;
    const int *lengths, *table;
    int* out;
    int n, k, pages, log_width;
};

__device__ inline int ordered_of(float x) {
    int b = __float_as_int(x);
    return b ^ ((b >> 31) & 0x7fffffff);
}

__device__ inline float float_of(int b) {
    return __int_as_float(b ^ ((b >> 31) & 0x7fffffff));
}

__device__ inline unsigned inclusive(unsigned v, unsigned lane) {
#pragma unroll
    for (int d = 1; d < 32; d *= 2) {
        unsigned o = __shfl_up_sync(ALL, v, d);
        if (lane >= d) {
            v += o;
        }
    }
    return v;
}

// Each lane has the count of a bucket, the best first. Returns the lane of the item of `rank`, and makes
// `rank` count within it.
__device__ inline unsigned pick(unsigned count, unsigned lane, unsigned& rank) {
    bool is_before = inclusive(count, lane) < rank;
    rank -= __reduce_add_sync(ALL, is_before ? count : 0);
    return __popc(__ballot_sync(ALL, is_before)) & 31;
}

__device__ inline void arrive() {
    asm volatile("barrier.cluster.arrive.aligned;" ::: "memory");
}

__device__ inline void wait() {
    asm volatile("barrier.cluster.wait.aligned;" ::: "memory");
}

// A block has T threads with V vectors of four keys each.
template <int T, int V, bool CLUSTER, unsigned HOW>
__global__ __launch_bounds__(T, 1024 / T *
                                    (V <= 2 && !CLUSTER ? 2 : 1)) void lean(const __grid_constant__ Call c) {
    constexpr int HELD = T * V * 4, WARPS = T / 32;
    __shared__ __align__(16) unsigned histogram[BUCKETS + 32];
    __shared__ unsigned coarse[CLUSTER ? 16 : 1][32], listed, sent;
    __shared__ unsigned short list[2048];
    __shared__ int pages[HELD / 64], translated[RANKED];
    __shared__ int2 of_warps[32], of_blocks[16];
    __shared__ unsigned long long undecided[RANKED];
    __shared__ uint4 found;
    __shared__ unsigned found_count;
    const unsigned t = threadIdx.x, lane = t % 32, warp = t / 32;
    const unsigned width = CLUSTER ? 1u << c.log_width : 1, member = blockIdx.x & (width - 1),
                   row = CLUSTER ? blockIdx.x >> c.log_width : blockIdx.x;
    const int first = member * HELD, len = c.lengths[row];
    const float* keys = c.keys + size_t(row) * c.n + first;
    const int* table = c.table + size_t(row) * c.pages;
    int* out = c.out + size_t(row) * c.k;
    if (CLUSTER) {
        asm volatile("barrier.cluster.arrive.relaxed.aligned;" ::: "memory");
    }
    const int limit = (HOW & EARLY_KEYS ? c.n : len) - first;
    float x[V * 4];
#pragma unroll
    for (int j = 0; j < V; j++) {
        float4 v = {};
        if (int(j * T + t) * 4 < limit) {
            asm volatile("ld.global.nc.L1::no_allocate.v4.f32 {%0,%1,%2,%3}, [%4];"
                         : "=f"(v.x), "=f"(v.y), "=f"(v.z), "=f"(v.w)
                         : "l"(keys + (j * T + t) * 4));
        }
        x[4 * j] = v.x, x[4 * j + 1] = v.y, x[4 * j + 2] = v.z, x[4 * j + 3] = v.w;
    }
    int page = 0;
    if (HOW & EARLY_PAGES && t < HELD / 64 && first / 64 + t < c.pages) {
        asm volatile("ld.global.nc.b32 %0, [%1];" : "=r"(page) : "l"(table + first / 64 + t));
    }
    if (t < BUCKETS / 4) {
        reinterpret_cast<uint4*>(histogram)[t] = {};
    }
    if (t == 0) {
        listed = sent = 0;
    }
    if (HOW & FIXED_RANGE) {
        __syncthreads();
    }
    if (len <= c.k) {
        if (member == 0) {
            for (int i = t; i < c.k; i += T) {
                out[i] = i < len ? table[i / 64] * 64 + i % 64 : -1;
            }
        }
        return;
    }
    const bool has_peers = CLUSTER && len > HELD;
    if (CLUSTER && !has_peers && member > 0) {
        return;
    }
    const int own = len - first;
    if (own < HELD) {
#pragma unroll
        for (int j = 0; j < V * 4; j++) {
            if (int((j / 4 * T + t) * 4 + j % 4) >= own) {
                x[j] = __int_as_float(0x7fffffff);
            }
        }
    }
    if (HOW & EARLY_PAGES && t < HELD / 64) {
        pages[t] = page;
    }
    auto cluster = cg::this_cluster();
    if (has_peers) {
        wait();
    }
    float least = -5, greatest = 5;
    if (!(HOW & FIXED_RANGE)) {
        least = INFINITY, greatest = -INFINITY;
#pragma unroll
        for (int j = 0; j < V * 4; j++) {
            least = fminf(least, x[j]), greatest = fmaxf(greatest, x[j]);
        }
        auto of_warp = [](int2 e) {
            return int2{__reduce_min_sync(ALL, e.x), __reduce_max_sync(ALL, e.y)};
        };
        int2 e = of_warp({ordered_of(least), ordered_of(greatest)});
        if (lane == 0) {
            of_warps[warp] = e;
        }
        __syncthreads();
        if (!has_peers || warp == 0) {
            e = of_warp(of_warps[lane % WARPS]);
        }
        if (has_peers) {
            if (t < width) {
                *cluster.map_shared_rank(&of_blocks[member], t) = e;
            }
            arrive(), wait();
            e = of_warp(of_blocks[lane & (width - 1)]);
        }
        least = float_of(e.x), greatest = float_of(e.y);
    }
    // Bucket 0 is the best. A missing key is a NaN, which saturates to 0 and falls into the bucket behind
    // all.
    const float scale = __fdividef(0.998f, greatest - least), offset = 0.002f - least * scale;
    auto bucket = [&](float key) {
        return __float_as_uint(fmaf(__saturatef(fmaf(key, scale, offset)), -1024.f, 8388608.f + 1024.f));
    };
    constexpr unsigned BASE = 0x4b000000;
#pragma unroll
    for (int j = 0; j < V; j++) {
        if (j * T * 4 < own) {
#pragma unroll
            for (int i = 0; i < 4; i++) {
                atomicAdd(&histogram[bucket(x[4 * j + i]) - BASE], 1);
            }
        }
    }
    __syncthreads();
#pragma unroll
    for (int part = warp; part < 32; part += WARPS) {
        unsigned sum = __reduce_add_sync(ALL, histogram[part * 32 + lane]);
        if (has_peers) {
            if (lane < width) {
                *cluster.map_shared_rank(&coarse[member][part], lane) = sum;
            }
        } else if (lane == 0) {
            coarse[0][part] = sum;
        }
    }
    unsigned rank = c.k, splitter, count, better_ahead = 0, ahead = 0;
    if (has_peers) {
        arrive(), wait();
        if (warp == 0) {
            unsigned all = 0, lower = 0, v[16];
#pragma unroll
            for (int m = 0; m < 16; m++) {
                unsigned n = m < width ? coarse[CLUSTER ? m : 0][lane] : 0;
                all += n;
                lower += m < member ? n : 0;
            }
            unsigned part = pick(all, lane, rank);
            better_ahead = lane < part ? lower : 0;
#pragma unroll
            for (int m = 0; m < 16; m++) {
                v[m] = m < width ? *cluster.map_shared_rank(&histogram[part * 32 + lane], m) : 0;
            }
            all = lower = 0;
#pragma unroll
            for (int m = 0; m < 16; m++) {
                all += v[m], lower += m < member ? v[m] : 0;
            }
            unsigned fine = pick(all, lane, rank);
            better_ahead = __reduce_add_sync(ALL, better_ahead + (lane < fine ? lower : 0));
            if (lane == fine) {
                found = {part * 32 + fine, rank, better_ahead, lower}, found_count = all;
            }
        }
        __syncthreads();
        uint4 f = found;
        splitter = f.x, rank = f.y, better_ahead = f.z, ahead = f.w, count = found_count;
    } else {
        __syncthreads();
        unsigned part = pick(coarse[0][lane], lane, rank);
        splitter = part * 32 + pick(histogram[part * 32 + lane], lane, rank);
        count = histogram[splitter];
    }
    splitter += BASE;
    auto translate = [&](unsigned at) {
        return (HOW & EARLY_PAGES ? pages[at / 64] : table[(first + at) / 64]) * 64 + int(at % 64);
    };
    unsigned better = 0, within = 0;
#pragma unroll
    for (int j = 0; j < V * 4; j++) {
        unsigned b = bucket(x[j]);
        if (b < splitter) {
            better |= 1u << j;
        }
        if (b == splitter) {
            within |= 1u << j;
        }
    }
    unsigned mine = __popc(better), through = inclusive(mine, lane), next = 0;
    if (lane == 31) {
        next = atomicAdd(&listed, through);
    }
    next = __shfl_sync(ALL, next, 31) + through - mine;
    while (better) {
        int j = 31 - __clz(better);
        better ^= 1u << j;
        list[next++ & 2047] = (j / 4 * T + t) * 4 + j % 4;
    }
    while (within) {
        int j = 31 - __clz(within);
        within ^= 1u << j;
        float key = 0;
#pragma unroll
        for (int i = 0; i < V * 4; i++) {
            if (i == j) {
                key = x[i];
            }
        }
        unsigned at = (j / 4 * T + t) * 4 + j % 4, place = (ahead + atomicAdd(&sent, 1)) % RANKED;
        unsigned long long item =
            (unsigned long long)(unsigned(ordered_of(key)) ^ 0x7fffffffu) << 32 | (first + at);
        if (has_peers) {
            *cluster.map_shared_rank(&undecided[place], 0) = item, *cluster.map_shared_rank(
                                                                       &translated[place], 0) = translate(at);
        } else {
            undecided[place] = item, translated[place] = translate(at);
        }
    }
    if (has_peers) {
        arrive();
    }
    __syncthreads();
    // The last threads write the list, and the first ones rank.
    for (unsigned i = T - 1 - t, n = min(listed, unsigned(c.k)); i < n; i += T) {
        out[rank + better_ahead + i] = translate(list[i]);
    }
    if (has_peers) {
        wait();
    }
    if (member > 0) {
        return;
    }
    count = min(count, RANKED);
    for (unsigned base = warp * 4; base < count; base += T / 8) {
        unsigned at = base + lane / 8, before = 0;
        unsigned long long item = undecided[min(at, count - 1)];
        for (unsigned other = lane % 8; other < count; other += 8) {
            before += undecided[other] < item;
        }
        before += __shfl_xor_sync(ALL, before, 1), before += __shfl_xor_sync(ALL, before, 2),
            before += __shfl_xor_sync(ALL, before, 4);
        if (lane % 8 == 0 && at < count && before < rank) {
            out[before] = translated[at];
        }
    }
}

__global__ void nothing(Call) {}

void add(const Shape& shape, std::vector<Measurement>& all, std::string name, void (*kernel)(Call),
         int threads, unsigned width) {
    name = "probe-" + name + "-t" + std::to_string(threads) + "-w" + std::to_string(width);
    add_call<float>(all, name, shape, true, [=](const Operands<float>& of) {
        if (width > 8) {
            cudaFuncSetAttribute(kernel, cudaFuncAttributeNonPortableClusterSizeAllowed, 1);
        }
        Call call{of.scores,
                  of.lengths,
                  of.table,
                  of.indices,
                  int(shape.length),
                  int(shape.k),
                  int(pages_of(shape)),
                  __builtin_ctz(width)};
        cudaLaunchAttribute cluster{cudaLaunchAttributeClusterDimension};
        cluster.val.clusterDim = {width, 1, 1};
        cudaLaunchConfig_t config{
            dim3(shape.segments * width), dim3(threads), 0, of.stream, &cluster, width > 1};
        cudaLaunchKernelEx(&config, kernel, call);
    });
}

// The launches of one size of block, if 16 of them hold a row, and are neither half empty nor very many.
template <int T, int V, unsigned... HOW>
void tile(const Shape& shape, std::vector<Measurement>& all) {
    long held = T * V * 4, width = 1;
    while (width * held < shape.length) {
        width *= 2;
    }
    if (width > 16 || (held >= 2 * shape.length && held > 1024) ||
        (width > 2 && shape.segments * width * T > 4 << 20)) {
        return;
    }
    (add(shape, all,
         (HOW & FIXED_RANGE ? "fixed" : "lean") + std::to_string(HOW % 4) + "-v" + std::to_string(V),
         width > 1 ? lean<T, V, true, HOW> : lean<T, V, false, HOW>, T, width),
     ...);
}

void list(const Shape& shape, std::vector<Measurement>& all) {
    if (shape.dtype != "f32" || shape.k > 2048 || shape.length % 4 != 0) {
        return;
    }
    size_t first = all.size();
    if (shape.segments == 1 && shape.length == 4096) {
        for (int threads : {256, 1024}) {
            for (int width : {1, 8, 16}) {
                add(shape, all, "empty", nothing, threads, width);
            }
        }
    }
    // These write nothing, so the check's verdict is dropped.
    for (size_t i = first; i < all.size(); i++) {
        all[i].run = [run = all[i].run](std::string&) {
            std::string fault;
            return run(fault);
        };
    }
    tile<256, 1, 2, 3>(shape, all), tile<256, 4, 2, 3>(shape, all), tile<256, 8, 2, 3>(shape, all);
    tile<512, 2, 0, 2, 3, 7>(shape, all), tile<512, 4, 0, 2, 3, 7>(shape, all),
        tile<512, 8, 2, 3>(shape, all);
    tile<1024, 1, 2, 3>(shape, all), tile<1024, 2, 2, 3, 7>(shape, all), tile<1024, 4, 2, 3>(shape, all),
        tile<1024, 8, 2, 3>(shape, all);
}

int main(int count, char** values) {
    return run_program(count, values, list);
}
