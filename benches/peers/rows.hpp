// Prints a row for each measurement. A child process measures, and is started again after a crash, a sticky
// CUDA error or a hang, so that a faulty shape costs only its own row.
#pragma once
#include <poll.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <exception>
#include <functional>

#include "arguments.hpp"
#include "error.cuh"

struct Measurement {
    // WHO-OUTPUTS-CONTRACT, with what else matters behind it; or WHO-JOB.
    std::string name;
    Shape shape;
    // Answers with microseconds. If they are negative, `last_error` says why; a wrong result is described in
    // the argument.
    std::function<double(std::string&)> run;
    // As they are when the measurement is listed.
    Distribution distribution = arguments.distribution;
    std::string lengths = arguments.lengths;
};

// A program lists its measurements of a shape, under the distribution and the lengths in `arguments`.
using List = void (*)(const Shape&, std::vector<Measurement>&);

constexpr int SECONDS_PER_ROW = 10;
// A new child takes a second or more, so a program that fails so many rows in a row gives up.
constexpr int MOST_FAILURES = 3;

inline void skip(const std::string& name, const Shape& shape, std::string why) {
    std::replace(why.begin(), why.end(), '\n', ' ');
    printf("# skipped %s,%s,%s,%s: %s\n", name.c_str(), shape.text().c_str(),
           arguments.distribution_name().c_str(), arguments.lengths.c_str(), why.c_str());
    fflush(stdout);
}

inline void turn_to(const Measurement& measurement) {
    arguments.distribution = measurement.distribution;
    arguments.lengths = measurement.lengths;
}

// Prints the row, or why there is none; whether the process can go on.
inline bool measure(const Measurement& measurement) {
    std::string fault;
    double time = -1;
    last_error[0] = 0;
    turn_to(measurement);
    try {
        time = measurement.run(fault);
    } catch (std::exception& exception) {
        snprintf(last_error, sizeof last_error, "%s", exception.what());
    }
    if (time < 0 || failed(cudaDeviceSynchronize(), "after the call")) {
        skip(measurement.name, measurement.shape, last_error);
        return false;
    }
    if (!fault.empty()) {
        skip(measurement.name, measurement.shape, "wrong: " + fault);
        return true;
    }
    printf("# lengths %s\n", arguments.lengths.c_str());
    printf("%s,%s,%s,%.2f\n", measurement.name.c_str(), measurement.shape.text().c_str(),
           arguments.distribution_name().c_str(), time);
    fflush(stdout);
    return true;
}

// The child: writes a byte to `done` behind each measurement.
[[noreturn]] inline void measure_from(const std::vector<Measurement>& all, size_t first, int done) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    int devices = 0;
    if (failed(cudaGetDeviceCount(&devices), "no GPU")) {
        printf("# skipped: %s\n", last_error);
        fflush(stdout);
        _exit(2);
    }
    for (size_t i = first; i < all.size(); i++) {
        if (!measure(all[i]) || write(done, "", 1) != 1) {
            _exit(1);
        }
    }
    _exit(0);
}

inline int print_rows(const std::vector<Measurement>& all) {
    int failures = 0;
    for (size_t next = 0; next < all.size(); next++) {
        int ends[2];
        fflush(stdout);
        if (pipe(ends) != 0) {
            return perror("pipe"), 1;
        }
        pid_t child = fork();
        if (child < 0) {
            return perror("fork"), 1;
        }
        if (child == 0) {
            measure_from(all, next, ends[1]);
        }
        close(ends[1]);
        pollfd readable{ends[0], POLLIN, 0};
        bool hangs;
        char done;
        while (!(hangs = poll(&readable, 1, SECONDS_PER_ROW * 1000) == 0) && read(ends[0], &done, 1) == 1) {
            next++;
            failures = 0;
        }
        if (hangs) {
            kill(child, SIGKILL);
        }
        close(ends[0]);
        int status = 0;
        waitpid(child, &status, 0);
        // No GPU, as the child has said.
        if (WIFEXITED(status) && WEXITSTATUS(status) == 2) {
            return 0;
        }
        if (next == all.size()) {
            break;
        }
        turn_to(all[next]);
        if (hangs) {
            skip(all[next].name, all[next].shape,
                 "no result within " + std::to_string(SECONDS_PER_ROW) + " s");
        } else if (WIFSIGNALED(status)) {
            skip(all[next].name, all[next].shape, "signal " + std::to_string(WTERMSIG(status)));
        }
        if (++failures == MOST_FAILURES) {
            printf("# skipped: %zu further rows, after %d failures in a row\n", all.size() - next - 1,
                   failures);
            break;
        }
    }
    return 0;
}

enum class Launches { Plain, AlsoDependent };

// By the job.
using Lists = std::map<std::string, List>;

// The whole program. `build.sh` defines VERSION.
inline int run_program(int count, char** values, const Lists& lists, Launches launches = Launches::Plain) {
    parse_arguments(count, values);
    printf("# version: %s\n", VERSION);
    if (arguments.dependent_launches && launches == Launches::Plain) {
        return 0;
    }
    std::vector<Measurement> all;
    for (const std::string& lengths : arguments.all_lengths) {
        for (Distribution distribution : arguments.distributions) {
            arguments.lengths = lengths;
            arguments.distribution = distribution;
            for (const auto& [job, list] : lists) {
                for (const Shape& shape : arguments.shapes[job]) {
                    list(shape, all);
                }
            }
        }
    }
    return print_rows(all);
}

// One that has only plain selections.
inline int run_program(int count, char** values, List list) {
    return run_program(count, values, Lists{{SELECTIONS, list}});
}
