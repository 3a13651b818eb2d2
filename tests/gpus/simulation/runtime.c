/* A CUDA runtime with two GPUs that are always as late as CUDA allows. It is preloaded, and so
   replaces the functions of NVIDIA's runtime and driver. ../simulate.py lists its settings.

   Nothing completes before the host waits for it. Until then, the pinned destination of a download
   is inaccessible, and the pinned source of an upload must stay unchanged. A fault ends the process
   with a signal. Device memory is host memory, so that simulated_gpus.py can compute in it. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <driver_types.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

enum { GPUS = 2, MAX_STREAMS = 1024, MAX_BLOCKS = 16384, CUDA_VERSION = 13020 };

typedef struct Task Task;
typedef struct {
    int device;
    long issued, done; /* positions in the queue */
    Task *first, *last;
} Stream;
typedef struct {
    int device;
    Stream *stream; /* NULL until it is recorded */
    long position;
} Event;
struct Task {
    enum { UPLOAD, DOWNLOAD, WAIT } kind;
    char *host;
    char *data; /* what the source held when the copy was issued */
    size_t size;
    Event awaited;
    long position;
    Task *next;
};
typedef struct {
    char *start; /* NULL if the entry is free */
    size_t size;
    enum cudaMemoryType type;
    int device;
} Block;

/* Read by simulated_gpus.py. Copies count if they are asynchronous. */
struct {
    long uploads, downloads, stream_waits, pinned_bytes;
} simulation_counts;

static Stream default_streams[GPUS] = {{.device = 0}, {.device = 1}};
static Stream *streams[MAX_STREAMS] = {&default_streams[0], &default_streams[1]};
static int stream_count = GPUS;
static Block blocks[MAX_BLOCKS];
static int block_count;
static long device_bytes[GPUS];
static bool has_context[GPUS];
static bool is_bad_fork;
static __thread int current_device, last_error;
static pthread_mutex_t mutex = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP;

/* Settings and faults. Settings are read at each use, so that a program can change them. */

static long read_number(const char *variable, long fallback) {
    const char *value = getenv(variable);
    return value ? atol(value) : fallback;
}

static bool lists_current_device(const char *variable) {
    const char *value = getenv(variable);
    return value && strchr(value, '0' + current_device);
}

static long read_device_limit(void) { return read_number("SIMULATED_GPU_BYTES", 8L << 30); }

static void report_fault(const char *format, ...) {
    va_list arguments;
    va_start(arguments, format);
    fputs("simulated GPUs: ", stderr);
    vfprintf(stderr, format, arguments);
    fputs("\n", stderr);
    abort(); /* Python's faulthandler adds the stack */
}

static void note_fork(void) { is_bad_fork = has_context[0] || has_context[1]; }

__attribute__((constructor)) static void start_runtime(void) {
    pthread_atfork(NULL, NULL, note_fork);
    setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0}); /* a fault would write gigabytes */
}

/* Contexts. As in NVIDIA's runtime, most calls create one on the thread's current device. */

static bool create_context(const char *call) {
    if (lists_current_device("SIMULATED_GPU_FORBIDDEN"))
        report_fault("%s creates a context on cuda:%d, which is forbidden", call, current_device);
    if (!lists_current_device("SIMULATED_GPU_FULL")) has_context[current_device] = true;
    return has_context[current_device];
}

static void unlock(int *unused) { pthread_mutex_unlock(&mutex); }

/* Holds the mutex until the function returns. */
#define LOCK                                              \
    if (is_bad_fork) return cudaErrorInitializationError; \
    pthread_mutex_lock(&mutex);                           \
    int held __attribute__((cleanup(unlock)))

#define LOCK_WITH_CONTEXT \
    LOCK;                 \
    if (!create_context(__func__)) return last_error = cudaErrorMemoryAllocation

int cudaGetDeviceCount(int *count) {
    *count = GPUS;
    return cudaSuccess;
}

int cudaGetDevice(int *device) {
    *device = current_device;
    return is_bad_fork ? cudaErrorInitializationError : cudaSuccess;
}

int cudaSetDevice(int device) {
    if (device >= GPUS) return last_error = cudaErrorInvalidDevice;
    current_device = device;
    LOCK_WITH_CONTEXT; /* since CUDA 12 */
    return cudaSuccess;
}

int cuDevicePrimaryCtxGetState(int device, int *flags, int *is_active) {
    *flags = 0;
    *is_active = has_context[device];
    return cudaSuccess;
}

/* Streams */

static Stream *get_stream(void *handle) {
    bool is_default = (size_t)handle <= (size_t)cudaStreamPerThread;
    return is_default ? &default_streams[current_device] : handle;
}

static Task *queue_task(Stream *stream, Task task) {
    Task *queued = malloc(sizeof task);
    *queued = task;
    queued->position = ++stream->issued;
    *(stream->first ? &stream->last->next : &stream->first) = queued;
    return stream->last = queued;
}

static void protect_destination(Task *task, int rights) {
    size_t offset = (size_t)task->host % getpagesize();
    mprotect(task->host - offset, task->size + offset, rights);
}

/* Run a stream up to a position, and no further. */
static void complete_stream(Stream *stream, long position) {
    while (stream->first && stream->first->position <= position) {
        Task *task = stream->first;
        stream->first = task->next;
        if (task->kind == WAIT) {
            complete_stream(task->awaited.stream, task->awaited.position);
        } else if (task->kind == DOWNLOAD) {
            protect_destination(task, PROT_READ | PROT_WRITE);
            memcpy(task->host, task->data, task->size);
        } else if (memcmp(task->host, task->data, task->size)) {
            report_fault("the source of an upload of %zu bytes has changed in flight", task->size);
        }
        free(task->data);
        free(task);
    }
    if (position > stream->done) stream->done = position;
}

static void complete_device(int device) {
    for (int i = 0; i < stream_count; i++)
        if (streams[i]->device == device) complete_stream(streams[i], streams[i]->issued);
}

/* Complete everything, which checks the last uploads. */
int simulation_finish(void) {
    LOCK;
    for (int device = 0; device < GPUS; device++) complete_device(device);
    return cudaSuccess;
}

int cudaStreamCreateWithPriority(Stream **stream) {
    LOCK_WITH_CONTEXT;
    if (stream_count == MAX_STREAMS) report_fault("more than %d streams", MAX_STREAMS);
    *stream = streams[stream_count++] = calloc(1, sizeof(Stream));
    (*stream)->device = current_device;
    return cudaSuccess;
}

int cudaStreamSynchronize(void *handle) {
    LOCK_WITH_CONTEXT;
    simulation_counts.stream_waits++;
    complete_stream(get_stream(handle), get_stream(handle)->issued);
    return cudaSuccess;
}

int cudaDeviceSynchronize(void) {
    LOCK_WITH_CONTEXT;
    simulation_counts.stream_waits++;
    complete_device(current_device);
    return cudaSuccess;
}

int cudaStreamWaitEvent(void *handle, Event *event) {
    LOCK_WITH_CONTEXT;
    if (event->stream) queue_task(get_stream(handle), (Task){.kind = WAIT, .awaited = *event});
    return cudaSuccess;
}

int cudaStreamIsCapturing(void *handle, int *status) {
    LOCK_WITH_CONTEXT;
    *status = cudaStreamCaptureStatusNone;
    return cudaSuccess;
}

int cudaStreamGetCaptureInfo(void *handle, int *status) {
    return cudaStreamIsCapturing(handle, status);
}

/* Events */

static bool is_done(Event *event) {
    return !event->stream || event->stream->done >= event->position;
}

int cudaEventCreateWithFlags(Event **event) {
    LOCK_WITH_CONTEXT;
    *event = calloc(1, sizeof(Event));
    (*event)->device = current_device;
    return cudaSuccess;
}

int cudaEventRecord(Event *event, void *handle) {
    LOCK_WITH_CONTEXT;
    Stream *stream = get_stream(handle);
    if (stream->device != event->device) return last_error = cudaErrorInvalidResourceHandle;
    event->stream = stream;
    event->position = ++stream->issued;
    return cudaSuccess;
}

int cudaEventRecordWithFlags(Event *event, void *handle) { return cudaEventRecord(event, handle); }

int cudaEventQuery(Event *event) {
    LOCK;
    return is_done(event) ? cudaSuccess : cudaErrorNotReady;
}

int cudaEventSynchronize(Event *event) {
    LOCK_WITH_CONTEXT;
    if (event->stream) complete_stream(event->stream, event->position);
    return cudaSuccess;
}

int cudaEventElapsedTime(float *milliseconds, Event *first, Event *second) {
    LOCK_WITH_CONTEXT;
    *milliseconds = 1;
    return is_done(first) && is_done(second) ? cudaSuccess : cudaErrorNotReady;
}

int cudaEventDestroy(Event *event) {
    LOCK_WITH_CONTEXT;
    free(event);
    return cudaSuccess;
}

/* Memory */

static Block *find_block(const char *address) {
    for (Block *block = blocks; block < blocks + block_count; block++)
        if (block->start && address >= block->start && address < block->start + block->size)
            return block;
    return NULL;
}

static bool is_pinned(const char *address) {
    Block *block = find_block(address);
    return block && block->type == cudaMemoryTypeHost;
}

static long *get_used_bytes(enum cudaMemoryType type, int device) {
    return type == cudaMemoryTypeHost ? &simulation_counts.pinned_bytes : &device_bytes[device];
}

static int allocate_block(void **address, size_t size, enum cudaMemoryType type, long limit) {
    long *used = get_used_bytes(type, current_device);
    if (*used + size > limit) return last_error = cudaErrorMemoryAllocation;
    int index = 0;
    while (index < block_count && blocks[index].start) index++;
    if (index == MAX_BLOCKS) report_fault("more than %d allocations", MAX_BLOCKS);
    int flags = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE;
    *address = mmap(NULL, size + 1, PROT_READ | PROT_WRITE, flags, -1, 0); /* size may be 0 */
    if (type == cudaMemoryTypeDevice) madvise(*address, size + 1, MADV_DONTFORK);
    blocks[index] = (Block){*address, size, type, current_device};
    if (index == block_count) block_count++;
    *used += size;
    return cudaSuccess;
}

int cudaMalloc(void **address, size_t size) {
    LOCK_WITH_CONTEXT;
    return allocate_block(address, size, cudaMemoryTypeDevice, read_device_limit());
}

int cudaHostAlloc(void **address, size_t size) {
    LOCK_WITH_CONTEXT;
    long limit = read_number("SIMULATED_GPU_PINNED_BYTES", 1L << 40);
    return allocate_block(address, size, cudaMemoryTypeHost, limit);
}

int cudaFree(void *address) {
    LOCK_WITH_CONTEXT;
    Block *block = find_block(address);
    if (!block) return cudaSuccess;
    if (block->type == cudaMemoryTypeHost) simulation_finish();
    else complete_device(block->device);
    *get_used_bytes(block->type, block->device) -= block->size;
    munmap(block->start, block->size + 1);
    block->start = NULL;
    return cudaSuccess;
}

int cudaFreeHost(void *address) { return cudaFree(address); }

int cudaMemGetInfo(size_t *available, size_t *total) {
    LOCK_WITH_CONTEXT;
    *total = read_device_limit();
    *available = *total > device_bytes[current_device] ? *total - device_bytes[current_device] : 0;
    return cudaSuccess;
}

int cudaPointerGetAttributes(struct cudaPointerAttributes *attributes, void *address) {
    LOCK_WITH_CONTEXT;
    Block *block = find_block(address);
    attributes->type = block ? block->type : cudaMemoryTypeUnregistered;
    attributes->device = block ? block->device : 0;
    attributes->devicePointer = attributes->hostPointer = address;
    return cudaSuccess;
}

static Task *queue_copy(Stream *stream, int kind, char *host, const char *from, size_t size) {
    char *data = memcpy(malloc(size), from, size);
    return queue_task(stream, (Task){.kind = kind, .host = host, .data = data, .size = size});
}

int cudaMemcpyAsync(char *to, char *from, size_t size, enum cudaMemcpyKind kind, void *handle) {
    LOCK_WITH_CONTEXT;
    Stream *stream = get_stream(handle);
    if (kind == cudaMemcpyDeviceToHost && is_pinned(to)) {
        simulation_counts.downloads++;
        protect_destination(queue_copy(stream, DOWNLOAD, to, from, size), PROT_NONE);
        return cudaSuccess;
    }
    if (kind == cudaMemcpyDeviceToHost) { /* into pageable memory, CUDA waits */
        complete_stream(stream, stream->issued);
    } else if (kind == cudaMemcpyHostToDevice && is_pinned(from)) {
        simulation_counts.uploads++;
        queue_copy(stream, UPLOAD, from, from, size);
    }
    memmove(to, from, size); /* kernels run at once, and need their data */
    return cudaSuccess;
}

int cudaMemcpyPeerAsync(char *to, int to_device, char *from, int from_device, size_t size) {
    memmove(to, from, size);
    return cudaSuccess;
}

int cudaMemsetAsync(void *address, int value, size_t size) {
    memset(address, value, size);
    return cudaSuccess;
}

/* Kernels. simulated_gpus.py replaces them; one that it has missed would compute nothing. */

int cudaLaunchKernel(void) {
    report_fault("a kernel is launched that the CPU does not compute");
    return cudaErrorLaunchFailure;
}

int __cudaLaunchKernel(void) { return cudaLaunchKernel(); }
int cudaLaunchKernelExC(void) { return cudaLaunchKernel(); }
int cuLaunchKernel(void) { return cudaLaunchKernel(); }
int __cudaPushCallConfiguration(void) { return cudaSuccess; }
int __cudaPopCallConfiguration(void) { return cudaSuccess; }

/* Errors and properties */

int cudaGetLastError(void) {
    int error = last_error;
    last_error = cudaSuccess;
    return error;
}

const char *cudaGetErrorString(int error) {
    switch (error) {
    case cudaErrorMemoryAllocation: return "out of memory";
    case cudaErrorInitializationError: return "initialization error";
    case cudaErrorInvalidDevice: return "invalid device ordinal";
    case cudaErrorInvalidResourceHandle: return "invalid resource handle";
    case cudaErrorNotReady: return "device not ready";
    default: return "unspecified launch failure";
    }
}

int cudaGetDeviceProperties(struct cudaDeviceProp *properties, int device) {
    long capability = read_number("SIMULATED_GPU_CAPABILITY", 86);
    *properties = (struct cudaDeviceProp){
        .name = "simulated GPU",
        .major = capability / 10,
        .minor = capability % 10,
        .totalGlobalMem = read_device_limit(),
        .warpSize = 32,
        .maxThreadsPerBlock = 1024,
        .multiProcessorCount = 80,
        .maxThreadsPerMultiProcessor = 1536,
        .sharedMemPerBlock = 49152,
        .unifiedAddressing = 1,
    };
    return cudaSuccess;
}

int cudaDeviceGetStreamPriorityRange(int *least, int *greatest) {
    *least = 0;
    *greatest = -3;
    return cudaSuccess;
}

int cudaDriverGetVersion(int *version) {
    *version = CUDA_VERSION;
    return cudaSuccess;
}

int cudaRuntimeGetVersion(int *version) { return cudaDriverGetVersion(version); }

int cudaDeviceCanAccessPeer(int *can_access) {
    *can_access = 0;
    return cudaSuccess;
}

static int succeed(void) { return cudaSuccess; }

int cudaGetDriverEntryPointByVersion(
    char *name, void **function, int version, long flags, int *status
) {
    *function = dlsym(RTLD_DEFAULT, name) ?: succeed;
    if (status) *status = cudaDriverEntryPointSuccess;
    return cudaSuccess;
}
