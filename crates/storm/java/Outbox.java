package squall.storm;

import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;

/**
 * Batches a task's records, and applies the slot's back-pressure. Any thread can use it.
 *
 * <p>A record is written between {@link #begin} and {@link #end}, under this object's lock.
 */
final class Outbox {
    static final byte EMIT = 'e';
    static final byte ACK = 'a';
    static final byte FAIL = 'f';
    static final byte EXTEND = 'x';
    static final byte DONE = 'd';
    static final int MAX_RECORD_BYTES = 32 << 20;

    /** The most frames that the slot has not consumed. A credit frame returns half of them. */
    private static final int WINDOW = 16;
    private static final int FRAME_BYTES = 64 << 10;
    /** The backlog at which even an exempt thread waits. */
    private static final long MAX_BACKLOG_BYTES = Runtime.getRuntime().maxMemory() / 8;
    /** The delay of records from a slow call, or from another thread. */
    private static final int LINGER_MILLIS = 5;
    private static final ScheduledExecutorService TIMER = Executors.newSingleThreadScheduledExecutor(run -> {
        Thread thread = new Thread(run, "squall-outbox");
        thread.setDaemon(true);
        return thread;
    });

    private final Link link;
    private final int channel;
    private ByteBuffer buffer = ByteBuffer.allocate(2 * FRAME_BYTES).position(Link.HEADER);
    /** The end of the last complete record. Bytes after it belong to a record whose encoding has failed. */
    private int complete = Link.HEADER;
    private long credit = WINDOW;
    private boolean isScheduled;
    /** The full frames that wait for credit. */
    private final Queue<ByteBuffer> backlog = new ArrayDeque<>();
    private volatile long backlogBytes;
    private Predicate<Thread> isExempt = thread -> false;
    private volatile int waiting;
    private volatile long waitedNanos;

    Outbox(Link link, int channel) {
        this.link = link;
        this.channel = channel;
    }

    /**
     * Lets some threads emit during back-pressure. A shell component ends the JVM if the thread that reads its heartbeats
     * waits. The task must then call {@link #awaitRoom} before it takes more work.
     */
    synchronized void exempt(Predicate<Thread> threads) {
        isExempt = threads;
    }

    /** Starts a record. Waits during back-pressure. */
    void begin(byte kind) {
        if (backlogBytes > 0) {
            awaitBacklog(isExempt.test(Thread.currentThread()) ? MAX_BACKLOG_BYTES : 0);
        }
        buffer.position(complete).put(kind);
    }

    /** Waits until back-pressure has ended. */
    void awaitRoom() {
        if (backlogBytes > 0) {
            awaitBacklog(0);
        }
    }

    private synchronized void awaitBacklog(long limit) {
        long began = System.nanoTime();
        boolean wasInterrupted = false;
        while (backlogBytes > limit) {
            waiting++;
            try {
                wait();
            } catch (InterruptedException e) {
                wasInterrupted = true;
            }
            waiting--;
        }
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }

        if (limit == 0) {
            waitedNanos += System.nanoTime() - began;
        }
    }

    /** Returns the buffer, with room for this many more bytes of the current record. */
    ByteBuffer reserve(int bytes) {
        if (buffer.remaining() < bytes) {
            if (bytes > MAX_RECORD_BYTES - (buffer.position() - complete)) {
                throw new IllegalArgumentException("the tuple is larger than 32 MiB");
            }
            buffer = ByteBuffer.allocate(buffer.position() + bytes + FRAME_BYTES).put(buffer.flip());
        }
        return buffer;
    }

    void end() {
        complete = buffer.position();

        if (complete >= FRAME_BYTES) {
            flush();
        }

        if (complete >= FRAME_BYTES) {
            backlog.add(ByteBuffer.allocate(complete).put(buffer.array(), 0, complete));
            backlogBytes += complete;
            complete = Link.HEADER;
        } else if (complete > Link.HEADER && !isScheduled) {
            isScheduled = true;
            TIMER.schedule(this::flushLate, LINGER_MILLIS, TimeUnit.MILLISECONDS);
        }
    }

    /** Adds a record that has only an ID. */
    synchronized void add(byte kind, long id) {
        begin(kind);
        reserve(Long.BYTES).putLong(id);
        end();
    }

    /** Tells the slot that its request is finished, after all output so far. A bolt adds its time in `execute`. */
    synchronized void done(long nanos) {
        begin(DONE);
        reserve(Long.BYTES).putLong(nanos);
        complete = buffer.position();
        flush();
    }

    /** Sends the buffer. Without credit, it is sent when credit arrives. */
    synchronized void flush() {
        while (credit > 0 && !backlog.isEmpty()) {
            credit--;
            ByteBuffer frame = backlog.remove();
            link.send(channel, Link.DATA, frame);
            backlogBytes -= frame.position();
            notifyAll();
        }

        if (complete > Link.HEADER && credit > 0) {
            credit--;
            link.send(channel, Link.DATA, buffer.position(complete));
            complete = Link.HEADER;
        }
    }

    private synchronized void flushLate() {
        isScheduled = false;
        flush();
    }

    synchronized void grant() {
        credit += WINDOW / 2;
        flush();
    }

    /** Ends back-pressure, because the slot discards the output of a closing task. */
    synchronized void release() {
        credit = Long.MAX_VALUE / 2;
        flush();
    }

    /** Returns true if a thread waits for the slot. */
    boolean isBlocked() {
        return waiting > 0;
    }

    /** Returns the total time for which threads that are not exempt have waited for the slot. */
    long waitedNanos() {
        return waitedNanos;
    }

    /** Sends a frame that needs no credit, and may overtake records. */
    void signal(byte kind, String text) {
        link.send(channel, kind, text);
    }
}
