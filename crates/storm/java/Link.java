package squall.storm;

import java.io.BufferedInputStream;
import java.io.DataInputStream;
import java.io.FileDescriptor;
import java.io.FileInputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;

/**
 * The socket to the slot, which is standard input. `wire.rs` describes the frames.
 *
 * <p>It uses streams, because a channel would close if a component's thread were interrupted.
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

    record Frame(int channel, byte kind, ByteBuffer body) {}

    private final DataInputStream input =
            new DataInputStream(new BufferedInputStream(new FileInputStream(FileDescriptor.in), 1 << 16));
    private final OutputStream output = new FileOutputStream(FileDescriptor.in);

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

    void send(int channel, byte kind, String text) {
        byte[] body = text.getBytes(StandardCharsets.UTF_8);
        send(channel, kind, ByteBuffer.allocate(HEADER + body.length).position(HEADER).put(body));
    }

    /** Sends a buffer up to its position. The buffer must start with room for the header. */
    synchronized void send(int channel, byte kind, ByteBuffer frame) {
        frame.putInt(0, frame.position() - HEADER).putInt(4, channel).put(8, kind);
        try {
            output.write(frame.array(), 0, frame.position());
        } catch (IOException e) {
            // The slot is gone. The receiving thread notices that too, and ends the process.
        }
    }
}
