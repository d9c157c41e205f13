// Calls a handler as XLA does, with the structures of jaxlib's header. `test_emulated_jax.py` compiles it, and `xla_runtime.py` drives it.

#include <stdio.h>
#include <stdlib.h>

#include "xla/ffi/api/c_api.h"

// What the test decides.
typedef struct {
    int major_version, minor_version;
    void *stream;
} Runtime;

// An error is its text, which begins with its code.
static XLA_FFI_Error *error(int code, const char *message) {
    char *text = malloc(1000);
    snprintf(text, 1000, "%d: %s", code, message);
    return (XLA_FFI_Error *)text;
}

#define CHECK_SIZE(args, type) \
    if (args->struct_size < type##_STRUCT_SIZE) return error(XLA_FFI_Error_Code_INTERNAL, #type " is too small")

static XLA_FFI_Error *create_error(XLA_FFI_Error_Create_Args *args) {
    CHECK_SIZE(args, XLA_FFI_Error_Create_Args);
    return error(args->errc, args->message);
}

static XLA_FFI_Error *get_stream(XLA_FFI_Stream_Get_Args *args) {
    CHECK_SIZE(args, XLA_FFI_Stream_Get_Args);
    args->stream = ((Runtime *)args->ctx)->stream;
    return args->stream ? NULL : error(XLA_FFI_Error_Code_NOT_FOUND, "XLA has no stream");
}

static XLA_FFI_Api api_of(const Runtime *runtime) {
    return (XLA_FFI_Api){
        .struct_size = XLA_FFI_Api_STRUCT_SIZE,
        .api_version = {XLA_FFI_Api_Version_STRUCT_SIZE, NULL, runtime->major_version, runtime->minor_version},
        .XLA_FFI_Error_Create = create_error,
        .XLA_FFI_Stream_Get = get_stream,
    };
}

// Writes the major version, the minor version and the traits that the handler claims.
XLA_FFI_Error *ask_for_metadata(XLA_FFI_Handler *handler, const Runtime *runtime, int answer[3]) {
    XLA_FFI_Api api = api_of(runtime);
    XLA_FFI_Metadata metadata = {.struct_size = XLA_FFI_Metadata_STRUCT_SIZE, .traits = ~0u};
    XLA_FFI_Metadata_Extension extension = {{XLA_FFI_Metadata_Extension_STRUCT_SIZE, XLA_FFI_Extension_Metadata}, &metadata};
    XLA_FFI_CallFrame frame = {XLA_FFI_CallFrame_STRUCT_SIZE, &extension.extension_base, &api};
    XLA_FFI_Error *status = handler(&frame);
    answer[0] = metadata.api_version.major_version;
    answer[1] = metadata.api_version.minor_version;
    answer[2] = metadata.traits;
    return status;
}

// The buffers are the operand, the values, the indices and up to two workspaces, of three dimensions each.
XLA_FFI_Error *call(XLA_FFI_Handler *handler, Runtime *runtime, int stage, int count, int dtypes[], void *data[], int64_t shapes[][3]) {
    XLA_FFI_Api api = api_of(runtime);
    XLA_FFI_Buffer buffers[5];
    void *entries[5];
    for (int i = 0; i < count; i++) {
        buffers[i] = (XLA_FFI_Buffer){XLA_FFI_Buffer_STRUCT_SIZE, NULL, dtypes[i], data[i], 3, shapes[i]};
        entries[i] = &buffers[i];
    }
    XLA_FFI_ArgType operand_types[] = {XLA_FFI_ArgType_BUFFER};
    XLA_FFI_RetType result_types[] = {XLA_FFI_RetType_BUFFER, XLA_FFI_RetType_BUFFER, XLA_FFI_RetType_BUFFER, XLA_FFI_RetType_BUFFER};
    XLA_FFI_CallFrame frame = {
        .struct_size = XLA_FFI_CallFrame_STRUCT_SIZE,
        .api = &api,
        .ctx = (void *)runtime,
        .stage = stage,
        .args = {XLA_FFI_Args_STRUCT_SIZE, NULL, 1, operand_types, entries},
        .rets = {XLA_FFI_Rets_STRUCT_SIZE, NULL, count - 1, result_types, entries + 1},
    };
    return handler(&frame);
}
