package squall.storm;

import com.esotericsoftware.kryo.Kryo;
import com.esotericsoftware.kryo.io.Input;
import com.esotericsoftware.kryo.io.Output;
import java.io.Serializable;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.apache.storm.serialization.DefaultKryoFactory;
import org.apache.storm.serialization.SerializationFactory;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.tuple.Tuple;
import org.apache.storm.tuple.TupleImpl;

/**
 * Serializes objects for other JVMs. It is not thread-safe.
 *
 * <p>Storm refuses unregistered classes here. A topology may rely on a placement that Squall does not choose, so they are
 * copied with Java serialization, or else by their fields.
 */
final class Copier {
    private final TopologyContext context;
    private final Output scratch = new Output(1024, Outbox.MAX_RECORD_BYTES);
    /** The classes that Storm's Kryo cannot write. Serializable ones are absent, because their contents decide. */
    private final Set<Class<?>> unserializable = new HashSet<>();
    private Kryo stormKryo;
    private Kryo fieldKryo;

    Copier(TopologyContext context) {
        this.context = context;
    }

    /** Returns an object's bytes, or throws `Uncopyable`. */
    byte[] write(Object value) {
        scratch.setPosition(0);
        try {
            writeObject(value);
        } catch (RuntimeException | StackOverflowError | LinkageError e) {
            throw new Uncopyable(value.getClass(), e);
        }
        return scratch.toBytes();
    }

    Object read(byte[] bytes, int start, int length) {
        return readObject(new Input(bytes, start, length));
    }

    private void writeObject(Object value) {
        // A window emits a late tuple as a value.
        if (value instanceof Tuple tuple) {
            scratch.writeByte('t');
            scratch.writeInt(tuple.getSourceTask());
            scratch.writeString(tuple.getSourceStreamId());
            scratch.writeInt(tuple.size());
            tuple.getValues().forEach(this::writeObject);
            return;
        }

        if (value instanceof ByteBuffer buffer) {
            byte[] bytes = new byte[buffer.limit()];
            buffer.get(0, bytes);
            scratch.writeByte('b');
            scratch.writeInt(bytes.length);
            scratch.writeBytes(bytes);
            scratch.writeInt(buffer.position());
            scratch.writeBoolean(buffer.order() == ByteOrder.BIG_ENDIAN);
            return;
        }

        int start = scratch.position();
        boolean byFields = value != null && unserializable.contains(value.getClass());
        try {
            writeWith(byFields, value);
        } catch (RuntimeException | StackOverflowError e) {
            scratch.setPosition(start);
            writeWith(!byFields, value);
            if (!(value instanceof Serializable)) {
                unserializable.add(value.getClass());
            }
        }
    }

    private void writeWith(boolean byFields, Object value) {
        scratch.writeByte(byFields ? 'f' : 'k');
        (byFields ? fieldKryo() : stormKryo()).writeClassAndObject(scratch, value);
    }

    private Object readObject(Input in) {
        byte way = in.readByte();
        if (way == 'b') {
            ByteBuffer buffer = ByteBuffer.wrap(in.readBytes(in.readInt())).position(in.readInt());
            return buffer.order(in.readBoolean() ? ByteOrder.BIG_ENDIAN : ByteOrder.LITTLE_ENDIAN);
        }
        if (way != 't') {
            return (way == 'f' ? fieldKryo() : stormKryo()).readClassAndObject(in);
        }

        int task = in.readInt();
        String stream = in.readString();
        List<Object> values = new ArrayList<>();
        for (int left = in.readInt(); left > 0; left--) {
            values.add(readObject(in));
        }
        return new TupleImpl(context, values, context.getComponentId(task), task, stream);
    }

    /** Returns a Kryo with the topology's registrations. A topology that allows unregistered classes keeps its own way. */
    private Kryo stormKryo() {
        if (stormKryo != null) {
            return stormKryo;
        }

        stormKryo = SerializationFactory.getKryo(context.getConf());
        if (stormKryo.isRegistrationRequired() && stormKryo instanceof DefaultKryoFactory.KryoSerializableDefault kryo) {
            kryo.overrideDefault(false);
            kryo.addDefaultSerializer(Object.class, new JavaCopy());
        }
        stormKryo.setRegistrationRequired(false);
        return stormKryo;
    }

    private Kryo fieldKryo() {
        if (fieldKryo == null) {
            fieldKryo = new FieldCopy(stormKryo());
        }
        return fieldKryo;
    }
}
