# VM firmware that passes TPM commands from the serial port to the TPM (TIS interface), and the responses back.
# Each command is preceded by one byte with its length. The image is 64 KiB and ends at 4 GiB.
        .set BASE, 0xffff0000
        .set TPM_ACCESS, 0xfed40000
        .set TPM_STATUS, 0xfed40018
        .set TPM_FIFO, 0xfed40024
        .set SERIAL_DATA, 0x3f8
        .set SERIAL_STATUS, 0x3fd

        # Waits for a bit of the line status, and selects the data port.
        .macro serial_wait bit
        mov $SERIAL_STATUS, %dx
9:      in %dx, %al
        test $\bit, %al
        jz 9b
        mov $SERIAL_DATA, %dx
        .endm

        .code16
start:  lgdtl %cs:gdt_pointer - start
        mov $1, %eax
        mov %eax, %cr0
        ljmpl $8, $BASE + (main - start)

        .code32
main:   mov $16, %eax
        mov %eax, %ds
        movb $0x02, TPM_ACCESS          # requestUse
next:   serial_wait 0x01
        in %dx, %al
        movzbl %al, %ecx
        movb $0x40, TPM_STATUS          # commandReady
1:      serial_wait 0x01
        in %dx, %al
        mov %al, TPM_FIFO
        loop 1b
        movb $0x20, TPM_STATUS          # tpmGo
2:      testb $0x10, TPM_STATUS         # dataAvail
        jz 2b
3:      serial_wait 0x20
        mov TPM_FIFO, %al
        out %al, %dx
        testb $0x10, TPM_STATUS
        jnz 3b
        jmp next

        # Flat code and data segments. They are marked as accessed, because the image is read-only.
gdt:    .quad 0, 0x00cf9b000000ffff, 0x00cf93000000ffff
gdt_pointer:
        .word 23
        .long BASE + (gdt - start)

        .code16
        .org 0xfff0                     # reset vector
        jmp start
        .org 0x10000
