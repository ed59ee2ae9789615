# Compiles MicroPython with its own build rules, which also generate the table of its names.
# `cargo xtask interpreters` sets TOP (its sources), PORT (this folder), CC and WASM_CFLAGS.
include $(TOP)/py/mkenv.mk
include $(TOP)/py/py.mk

CFLAGS += $(WASM_CFLAGS) -I$(PORT) -I$(TOP) -I$(BUILD) -mllvm -enable-emscripten-sjlj
CSUPEROPT = -O2
CPP = sh $(PORT)/preprocess.sh $(CC)

MORE = extmod/modbinascii.c extmod/modheapq.c interpreter.c compatible.c
SRC_QSTR += $(MORE)

# `compatible.c` replaces the formatting of floats.
OBJ = $(filter-out %/formatfloat.o, $(PY_CORE_O)) $(addprefix $(BUILD)/, $(MORE:.c=.o))

objects: $(OBJ)

include $(TOP)/py/mkrules.mk
