package squall.storm;

import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;

/**
 * The socket to the slot. `wire.rs` describes the frames.
 *
 * <p>It uses streams, because a blocking channel would close if a component's thread were interrupted.
 */
final class Link {
    static final int HEADER = 9;

    static final byte OPEN = 'O';
    static final byte START = 'G';
    static final byte DATA = 'D';
    static final byte CLOSE = 'C';
    static final byte CREDIT = 'W';
    static final byte HEARTBEAT = 'H';
    static final byte READY = 'R';
    static final byte ERROR = 'E';
    static final byte STUCK = 'S';
    static final byte LOST = 'L';
    static final byte LAG = 'K';
    static final byte END = 'X';

    record Frame(int channel, byte kind, ByteBuffer body) {}

    private final DataInputStream input;
    private final OutputStream output;
    private boolean hasEnded;

    Link(InputStream input, OutputStream output) {
        this.input = new DataInputStream(new BufferedInputStream(input, 1 << 16));
        this.output = output;
    }

    /** Returns the next frame, or null if the slot has closed the socket. */
    Frame receive() {
        try {
            byte[] body = new byte[input.readInt()];
            Frame frame = new Frame(input.readInt(), input.readByte(), ByteBuffer.wrap(body));
            input.readFully(body);
            return frame;
        } catch (IOException e) {
            return null;
        }
    }

    /** Returns a buffer with room for the header, followed by the text. */
    static ByteBuffer frame(String text) {
        byte[] body = text.getBytes(StandardCharsets.UTF_8);
        return ByteBuffer.allocate(HEADER + body.length).position(HEADER).put(body);
    }

    void send(int channel, byte kind, String text) {
        send(channel, kind, frame(text));
    }

    /**
     * Sends a buffer up to its position. The buffer must start with room for the header.
     *
     * <p>Only heartbeats follow an `END` frame, because the tasks are then interrupted and their output is void.
     */
    synchronized void send(int channel, byte kind, ByteBuffer frame) {
        if (hasEnded && kind != HEARTBEAT) {
            return;
        }
        hasEnded |= kind == END;

        frame.putInt(0, frame.position() - HEADER).putInt(4, channel).put(8, kind);
        try {
            output.write(frame.array(), 0, frame.position());
        } catch (IOException e) {
            // The slot is gone. The receiving thread notices that too, and ends the topology.
        }
    }
}
