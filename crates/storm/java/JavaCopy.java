package squall.storm;

import com.esotericsoftware.kryo.Kryo;
import com.esotericsoftware.kryo.Serializer;
import com.esotericsoftware.kryo.io.Input;
import com.esotericsoftware.kryo.io.Output;
import java.io.IOException;
import java.io.ObjectOutputStream;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import org.apache.storm.utils.Utils;

/** Java serialization that keeps constants, and throws where it would lose an inherited field. */
final class JavaCopy extends Serializer<Object> {
    private static final class Checked extends ObjectOutputStream {
        Checked(OutputStream out) throws IOException {
            super(out);
            enableReplaceObject(true);
        }

        @Override
        protected Object replaceObject(Object value) {
            Constant constant = Constant.of(value);
            if (constant != null) {
                return constant;
            }

            if (Shape.of(value.getClass()).losesInheritedState(value)) {
                throw new Uncopyable(value.getClass(), "inherits fields from a class that is not serializable");
            }
            return value;
        }
    }

    @Override
    public void write(Kryo kryo, Output output, Object value) {
        Output bytes = new Output(256, Outbox.MAX_RECORD_BYTES);
        try (Checked stream = new Checked(bytes)) {
            stream.writeObject(value);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }

        output.writeInt(bytes.position());
        output.writeBytes(bytes.getBuffer(), 0, bytes.position());
    }

    // The parameter's type differs between the versions of Kryo.
    @Override
    @SuppressWarnings("rawtypes")
    public Object read(Kryo kryo, Input input, Class type) {
        return Utils.javaDeserialize(input.readBytes(input.readInt()), Object.class);
    }
}
