package squall.storm;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.SocketException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.locks.LockSupport;

/** The socket of a topology that runs in the JVM of its main class. It does not block, so interrupts cannot close it. */
final class LocalSocket implements AutoCloseable {
    private static final long FULL_PAUSE_NANOS = 50_000;

    /** The place to which Squall connects. */
    final Path path;

    private final ServerSocketChannel listener = ServerSocketChannel.open(StandardProtocolFamily.UNIX);
    private final Selector selector = Selector.open();
    private SocketChannel channel;

    LocalSocket(Path wanted) throws IOException {
        try {
            listener.bind(UnixDomainSocketAddress.of(wanted));
        } catch (SocketException e) {
            // A socket's path can have only about 100 bytes. The JDK chooses a short one.
            listener.bind(null);
        }
        path = ((UnixDomainSocketAddress) listener.getLocalAddress()).getPath();
    }

    Link accept() throws IOException {
        channel = listener.accept();
        listener.close();
        Files.delete(path);

        channel.configureBlocking(false).register(selector, SelectionKey.OP_READ);
        return new Link(new Reader(), new Writer());
    }

    @Override
    public void close() throws IOException {
        selector.close();
        listener.close();
        if (channel != null) {
            channel.close();
        }
    }

    private final class Reader extends InputStream {
        @Override
        public int read() throws IOException {
            byte[] one = new byte[1];
            return read(one, 0, 1) < 0 ? -1 : Byte.toUnsignedInt(one[0]);
        }

        @Override
        public int read(byte[] bytes, int start, int length) throws IOException {
            ByteBuffer buffer = ByteBuffer.wrap(bytes, start, length);
            int count = channel.read(buffer);
            while (count == 0 && length > 0) {
                selector.select(key -> { });
                count = channel.read(buffer);
            }
            return count;
        }
    }

    private final class Writer extends OutputStream {
        @Override
        public void write(int value) throws IOException {
            write(new byte[] {(byte) value}, 0, 1);
        }

        @Override
        public void write(byte[] bytes, int start, int length) throws IOException {
            ByteBuffer buffer = ByteBuffer.wrap(bytes, start, length);
            while (buffer.hasRemaining()) {
                // Squall's reading thread never waits for a task, so a full socket is brief.
                if (channel.write(buffer) == 0) {
                    LockSupport.parkNanos(FULL_PAUSE_NANOS);
                }
            }
        }
    }
}
