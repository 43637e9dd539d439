package squall.storm;

import java.io.InvalidObjectException;
import java.io.Serializable;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.List;

/**
 * Stands for an immutable object in a `static final` field, such as a marker for null. Code compares such objects by
 * identity, so the receiver gets its own constant instead of a copy.
 *
 * @param state the object's fields, which must be the same in the receiver's JVM
 */
record Constant(Class<?> owner, String name, String state) implements Serializable {
    /** The fields that can hold a constant of a class. They are in the class itself, above it or around it. */
    private static final ClassValue<List<Field>> HOLDERS = new ClassValue<>() {
        @Override
        protected List<Field> computeValue(Class<?> type) {
            List<Field> holders = new ArrayList<>();
            if (!isImmutable(type)) {
                return holders;
            }

            for (Class<?> level = type; !Shape.isOfJdk(level); level = level.getSuperclass()) {
                addHolders(level, type, holders);
            }
            if (type.getEnclosingClass() != null) {
                addHolders(type.getEnclosingClass(), type, holders);
            }
            return holders;
        }
    };

    /** Returns the constant that an object is, or null. */
    static Constant of(Object value) {
        for (Field holder : HOLDERS.get(value.getClass())) {
            if (Shape.get(holder, null) == value) {
                return new Constant(holder.getDeclaringClass(), holder.getName(), stateOf(value));
            }
        }
        return null;
    }

    private Object readResolve() throws InvalidObjectException {
        Field holder;
        try {
            holder = owner.getDeclaredField(name);
        } catch (NoSuchFieldException error) {
            throw new InvalidObjectException(owner.getName() + "." + name + " is missing in this JVM");
        }
        holder.setAccessible(true);

        Object value = Shape.get(holder, null);
        if (!stateOf(value).equals(state)) {
            throw new InvalidObjectException(owner.getName() + "." + name + " differs between two JVMs");
        }
        return value;
    }

    private static boolean isImmutable(Class<?> type) {
        if (Shape.isOfJdk(type) || type.isArray() || !Shape.of(type).isAllInFields()) {
            return false;
        }

        for (Field field : Shape.of(type).fields) {
            boolean isPlain = field.getType().isPrimitive() || field.getType() == String.class;
            if (!isPlain || !Modifier.isFinal(field.getModifiers())) {
                return false;
            }
        }
        return true;
    }

    private static void addHolders(Class<?> owner, Class<?> type, List<Field> holders) {
        for (Field field : owner.getDeclaredFields()) {
            boolean isConstant = Modifier.isStatic(field.getModifiers()) && Modifier.isFinal(field.getModifiers());
            if (isConstant && field.getType().isAssignableFrom(type) && field.trySetAccessible()) {
                holders.add(field);
            }
        }
    }

    private static String stateOf(Object value) {
        return Shape.of(value.getClass()).fields.stream().map(field -> Shape.get(field, value)).toList().toString();
    }
}
