package squall.storm;

import java.nio.ByteBuffer;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;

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

    /** The most frames that the slot has not consumed. A credit frame returns half of them. */
    private static final int WINDOW = 16;
    private static final int FRAME_BYTES = 64 << 10;
    private static final int MAX_RECORD_BYTES = 32 << 20;
    /** The delay of records from a slow call, or from another thread. */
    private static final int LINGER_MILLIS = 5;
    private static final ScheduledExecutorService TIMER = Executors.newSingleThreadScheduledExecutor();

    private final Link link;
    private final int channel;
    private ByteBuffer buffer = ByteBuffer.allocate(2 * FRAME_BYTES).position(Link.HEADER);
    /** The end of the last complete record. Bytes after it belong to a record whose encoding has failed. */
    private int complete = Link.HEADER;
    private long credit = WINDOW;
    private boolean isScheduled;
    private volatile int waiting;

    Outbox(Link link, int channel) {
        this.link = link;
        this.channel = channel;
    }

    /** Starts a record. Waits while the buffer is full. */
    void begin(byte kind) {
        boolean wasInterrupted = false;
        while (complete >= FRAME_BYTES) {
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

        buffer.position(complete).put(kind);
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
        } else if (!isScheduled) {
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

    /** Tells the slot that its request is finished, after all output so far. */
    synchronized void done() {
        begin(DONE);
        complete = buffer.position();
        flush();
    }

    /** Sends the buffer. Without credit, it is sent when credit arrives. */
    synchronized void flush() {
        if (complete > Link.HEADER && credit > 0) {
            credit--;
            link.send(channel, Link.DATA, buffer.position(complete));
            complete = Link.HEADER;
            notifyAll();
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

    /** Sends a frame that needs no credit, and may overtake records. */
    void signal(byte kind, String text) {
        link.send(channel, kind, text);
    }
}
