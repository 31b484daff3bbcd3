;; A plugin whose `call` runs BODY, and then returns its input. DATA is at the address 1024.
(component
  (core module $code
    (memory (export "memory") 1)
    (global $free (mut i32) (i32.const 65536))
    (global $calls (mut i32) (i32.const 0))
    (data (i32.const 1024) "DATA")
    (func (export "realloc") (param i32 i32 i32) (param $size i32) (result i32)
      (global.get $free)
      (drop (memory.grow (i32.add (i32.shr_u (local.get $size) (i32.const 16)) (i32.const 1))))
      (global.set $free (i32.shl (memory.size) (i32.const 16))))
    ;; The result is at the address 0.
    (func $answer (param $is_error i32) (param $start i32) (param $length i32) (result i32)
      (i32.store (i32.const 0) (local.get $is_error))
      (i32.store (i32.const 4) (local.get $start))
      (i32.store (i32.const 8) (local.get $length))
      (i32.const 0))
    (func (export "call") (param i32 i32 i32 i32) (param $input i32) (param $length i32) (result i32) (local $at i32)
      BODY
      (call $answer (i32.const 0) (local.get $input) (local.get $length))))
  (core instance $instance (instantiate $code))
  (func (export "call") (param "name" string) (param "options" (list (tuple string string))) (param "input" (list u8))
    (result (result (list u8) (error string)))
    (canon lift (core func $instance "call") (memory (core memory $instance "memory")) (realloc (core func $instance "realloc")))))
